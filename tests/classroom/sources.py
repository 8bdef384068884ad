"""Sources for the wrong answers: public projects and courses in which the same mistake was made.

All wrong answers are model-written. A source that is a section means that the thesis or the paper warns of
the mistake there. An answer may have several sources. One without any was written alongside the check, or by
a model that had not read the checks.
"""

from pathlib import Path
from typing import NamedTuple

BLIND = "blind_"
"""File name prefix of the answers written by a model that had not read the checks."""


class Source(NamedTuple):
    """A reference, and the wrong answers that it describes, as ``NN/name``."""

    name: str
    link: str
    answers: tuple[str, ...]

    def __str__(self) -> str:
        """Format the reference as Markdown."""
        return f"[{self.name}]({self.link})" if self.link else self.name


def _issue(repository: str, number: int, *answers: str) -> Source:
    project = repository.partition("/")[2]
    return Source(f"{project} #{number}", f"https://github.com/{repository}/issues/{number}", answers)


def _thesis(section: str, *answers: str) -> Source:
    return Source(f"thesis §{section}", "", answers)


SOURCES = (
    Source(
        "students' guide to Raft",
        "https://thesquareplanet.com/blog/students-guide-to-raft/",
        (
            *("01/counts_by_itself", "01/followers_only", "01/stands_each_tick", "02/length_only"),
            *("03/counts_old_votes", "04/always_truncates", "04/cuts_what_follows", "04/takes_everything"),
            *("05/before_the_hint", "05/takes_sent_for_stored", "05/takes_yes_for_all"),
            *("06/counts_older_terms", "08/applies_again", "08/lost_with_a_snapshot", "12/length_only"),
            *("14/counts_old_entries", "14/cuts_what_follows", "14/keeps_its_vote", "14/leads_on"),
            "14/length_only",
            "14/candidate_never_retries",
            "14/commits_to_log_end",
            "14/figure_8_with_full_batches",
            "14/gap_not_refused",
            "14/goes_on_after_refusal",
            "14/granted_vote_keeps_timer",
            "14/heartbeat_not_checked",
            "14/heartbeat_truncates",
            "14/higher_term_refusal_backs_up",
            "14/match_from_log_length",
            "14/match_from_next_index",
            "14/old_append_reply_counts",
            "14/old_leader_resets_timer",
            "14/old_vote_counts",
            "14/refused_vote_resets_timer",
            "14/vote_before_term",
        ),
    ),
    Source("Raft paper §9.3", "https://raft.github.io/raft.pdf", ("01/always_the_same",)),
    Source(
        "Jepsen: etcd and Consul",
        "https://aphyr.com/posts/316-jepsen-etcd-and-consul",
        ("08/believes_itself",),
    ),
    Source(
        "Jepsen: NATS 2.12.1",
        "https://jepsen.io/analyses/nats-2.12.1",
        ("07/checksum_ignored", "07/ends_at_the_damage", "07/log_in_memory"),
    ),
    Source(
        "raft-dev, 2015",
        "https://groups.google.com/g/raft-dev/c/t4xj6dJTP6E",
        ("11/as_in_the_thesis", "11/own_term_appended"),
    ),
    _issue("ktoso/akka-raft", 29, "02/refuses_who_asks_again"),
    _issue("ktoso/akka-raft", 32, "04/takes_everything"),
    _issue("ktoso/akka-raft", 45, "03/counts_answers_twice", "14/counts_answers"),
    _issue("camunda/camunda", 5356, "02/votes_for_all", "14/votes_for_all"),
    _issue("camunda/camunda", 6092, "09/replaces_always"),
    _issue("bakwc/PySyncObj", 84, "02/vote_kept_elsewhere", "07/log_in_memory", "07/term_only"),
    _issue("bakwc/PySyncObj", 169, "06/counts_older_terms"),
    _issue("hashicorp/raft", 661, "07/vote_only"),
    _issue("Hoverbear/old-raft-rs", 113, "13/no_late_messages"),
    _issue("mofa-org/mofa", 1150, "04/no_truncation"),
    _issue("zhebrak/raftos", 25, "05/believes_the_last_answer"),
    _issue("openmessaging/dledger", 305, "14/no_entry_first"),
    _issue("redpanda-data/redpanda", 2606, "12/hands_over_at_once"),
    _issue("etcd-io/etcd", 796, "12/as_a_real_vote"),
    _issue("etcd-io/etcd", 5230, "07/torn_is_fatal"),
    _issue("etcd-io/etcd", 7331, "08/reads_at_once"),
    _issue("etcd-io/etcd", 11038, "11/never_leaves"),
    _issue("etcd-io/etcd", 17247, "10/listed_twice"),
    _issue("etcd-io/etcd", 17529, "10/no_room_no_matter"),
    _issue("etcd-io/etcd", 22340, "09/folder_not_synced"),
    _issue("cilium/cilium", 3011, "10/what_is_left"),
    _issue("kragniz/python-etcd3", 729, "10/one_by_one"),
    _thesis("3.3", "00/candidate_leads", "00/old_leader_stays", "14/any_leader"),
    _thesis(
        "3.4",
        *("01/blind_same_draw_again", "01/drawn_once"),
        *("03/forgets_its_own_vote", "03/half_is_enough", "03/majority_of_answers"),
    ),
    _thesis(
        "3.5",
        "00/written_is_committed",
        "04/index_only",
        "05/one_step_back",
        "14/refusals_unheard",
        "14/sends_once",
    ),
    _thesis("3.6.1", "00/longest_log_only", "02/both_must_be_larger", "02/ignores_the_log", "02/terms_only"),
    _thesis("3.6.2", "00/leader_keeps_all", "06/looks_at_the_last_term", "06/stops_at_older_terms"),
    _thesis("3.8", "07/everything_leaves", "13/disks_are_not_looked_at", "13/fast_disks"),
    _thesis("3.9", "01/too_soon"),
    _thesis("4.1", "11/committed_voters_only", "11/two_at_a_time"),
    _thesis("4.2.1", "11/learners_stand", "12/counts_learners"),
    _thesis("4.2.2", "11/gone_too_early", "11/leaves_at_once"),
    _thesis("4.2.3", "12/as_a_real_vote"),
    _thesis("5.1", "09/cuts_first", "09/long_enough"),
    _thesis("6.2", "12/leads_for_ever"),
    _thesis("6.3", "08/answers_the_balance", "08/last_number_only"),
    _thesis("6.4", "08/old_heartbeat", "13/one_leader_at_all"),
    _thesis("10.2.1", "07/everything_waits", "07/leader_waits_for_itself"),
)


def sources_of(file: Path) -> list[Source]:
    """Return the sources of a wrong answer, if any."""
    return [source for source in SOURCES if _name(file) in source.answers]


def table() -> str:
    """Return a Markdown table of the wrong answers by source."""
    files = sorted(Path(__file__).with_name("wrong").glob("[0-9][0-9]/*.py"))
    unknown = [file for file in files if not sources_of(file)]
    blind = [file for file in unknown if file.stem.startswith(BLIND)]
    others = [file for file in unknown if file not in blind]
    rows = [(str(source), source.answers) for source in SOURCES]
    rows.append(("model-written, without reading the checks", tuple(map(_name, blind))))
    rows.append(("model-written, alongside the checks", tuple(map(_name, others))))
    lines = (f"| {source} | {' '.join(f'`{name}`' for name in answers)} |\n" for source, answers in rows)
    return "| source | wrong answers |\n|---|---|\n" + "".join(lines)


def _name(file: Path) -> str:
    return f"{file.parent.name}/{file.stem}"


if __name__ == "__main__":
    print(table(), end="")  # noqa: T201
