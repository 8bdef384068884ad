"""Sequences on systems that have only one register or no leader, in virtual time."""

from raftkv.lab.chaos.record import RunVerdict
from tests.lab.chaos.nemesis.virtual_nodes import VirtualNode, virtual_run

SHORT = {"faults": "partition", "seconds": 10, "rate": 30}


def test_a_run_can_be_kept_to_a_single_register(monkeypatch, tmp_path):
    record = virtual_run(monkeypatch, tmp_path, **SHORT, key_count=1, max_writes_per_key=10_000)
    assert record.verdict is RunVerdict.PASSED
    assert {one.words.split()[2] for one in record.operations} == {"0"}


def test_nodes_that_exchange_no_messages_have_no_leader_to_depose(monkeypatch, tmp_path):
    def echo(node):
        message = node._inbox.pop(0)
        body = message["body"]
        reply = {**body, "type": f"{body['type']}_ok", "in_reply_to": body["msg_id"]}
        node._print({"src": message["dest"], "dest": message["src"], "body": reply})

    monkeypatch.setattr(VirtualNode, "_step", echo)
    record = virtual_run(monkeypatch, tmp_path, **SHORT, workload="echo")
    assert (record.verdict, record.facts["reached"]) == (RunVerdict.PASSED, {})
