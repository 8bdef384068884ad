import os

from tests.e2e import members

ETCD = (os.environ["RAFTKV_TEST_ETCD"],) if os.environ.get("RAFTKV_TEST_ETCD") else members.ETCD
