"""The logs at a failure, as text."""

from raftkv.viewer.text import MAX_COLUMNS, failure_logs
from tests.viewer.documents import long, small


def test_logs_show_terms_the_commit_index_and_the_offending_entry():
    document = small()
    document["steps"][1]["set"]["commit"] = 1
    document["failure"] |= {"lane": 1, "index": 3}
    assert failure_logs(document)[1:] == [
        "  index              1   2   3",
        "  n1 leader, term 2  1 | 2",
        "  n2 down, term 0    1   2  [ ]",
    ]


def test_long_log_is_cut_around_the_offending_entry():
    document = long(1)
    document["failure"] = {"step": len(document["steps"]) - 1, "lane": 0, "index": 50}
    indexes = failure_logs(document)[1].split()[1:]
    assert len(indexes) == MAX_COLUMNS and "50" in indexes
