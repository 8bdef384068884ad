"""The properties under which a mutant may fail, by the function that it changes.

A report that names any other property would send a student to the wrong place.
"""

CRASHES = "no_exception right_type returns"

ELECTION = "elects_a_leader alone leader_has_majority"
VOTE = "one_vote_a_term same_answer_again later_term_wins vote_for_up_to_date_log"
FOLLOWER = "takes_new_entries previous_entry_checked refusal_changes_nothing old_leader_refused"
REPLICATION = "replicates conflict_goes catches_up"
COMMIT = "majority_commits committed_is_on_majority commit_own_term commit_grows"
TESTER = "no_false_alarm finds_elections finds_logs finds_commits finds_disks finds_reads finds_others"

RULES = {
    "1": {
        "draw_timeout": "whole_range leader_gets_time",
        "on_tick": "somebody_stands leader_gets_time one_try_a_timeout",
    },
    "2": {
        "grant_vote": f"first_come {VOTE}",
        "log_is_up_to_date": "first_come later_term_wins vote_for_up_to_date_log",
    },
    "3": {
        "has_won": "leader_has_majority majority_is_enough only_voter_wins",
        "on_vote_reply": "leader_has_majority majority_is_enough wins_once",
    },
    "4": {
        "check_previous": "takes_new_entries refuses_a_gap compares_terms",
        "merge_entries": "takes_new_entries conflict_goes later_term_goes_too late_message_keeps_newer "
        "half_known",
    },
    "5": {
        "match_after": "answers_count match_grows match_is_durable",
        "backup_next_index": "skips_what_is_missing one_question_a_term sends_no_more_than_needed",
    },
    "6": {"committed_up_to": COMMIT},
    "7": {
        "recover": "written_is_kept torn_end_is_cut damage_is_refused",
        "is_durable": "sent_term_is_durable sent_vote_is_durable acknowledged_is_durable leader_goes_ahead "
        "durable_leaves_at_once",
    },
    "8": {
        "may_read": "own_term_first serves_reads leader_counts_itself",
        "begin_round": "serves_reads",
        "is_confirmed": "serves_reads lone_member deposed_leader majority_answers later_round_counts",
        "apply": "applied_once late_copy",
    },
    "9": {
        "save": "snapshot_covers_the_gap log_gets_shorter",
        # The leader keeps its own snapshot before a follower can be sent it.
        "keep_own_snapshot": "newer_own_snapshot_counts newest_snapshot_stays follower_behind "
        "conflicting_log_goes",
        "take_snapshot": "follower_behind newer_entries_stay late_snapshot_changes_nothing",
    },
    "10": {
        "publish": "tells_what_is_new no_gap",
        "resume": "tells_what_is_new past_then_new no_gap more_than_fits whole_revisions "
        "compacted_is_an_error",
        "_tell": "tells_what_is_new past_then_new only_its_keys whole_revisions",
    },
    "11": {
        "may_stand": "voters_stand new_voter_stands learners_do_not_stand removed_but_needed "
        "removed_is_quiet",
        "may_change": "next_change_may_come one_change_at_a_time change_waits_for_own_term",
        "must_leave": "who_stays_leads_on leads_until_removed removed_leader_leaves",
    },
    "12": {
        "grant_pre_vote": "silence_lets_elect quiet_return no_hopeless_election",
        "hears_majority": "majority_leads_on cut_off_leader_leaves half_is_no_majority",
        "may_take_over": "hands_over entries_first",
    },
    "14": {
        "become_follower": f"{ELECTION} steps_down timer_keeps_running",
        "campaign": f"{ELECTION} asks_everybody one_try_a_timeout {VOTE}",
        "grant_vote": f"elects_a_leader {VOTE}",
        "on_vote_reply": f"{ELECTION} candidate_steps_down first_vote_is_enough",
        "become_leader": "elects_a_leader match_begins_at_zero replicates",
        "send_append": f"{REPLICATION} committed_is_on_majority",
        "on_append_entries": f"{FOLLOWER} {REPLICATION} heartbeats_count commits_what_matches commit_grows "
        "committed_is_on_majority",
        "answer": f"{FOLLOWER} {REPLICATION}",
        "on_append_reply": f"{REPLICATION} match_is_durable match_grows next_follows_match commits_on_reply "
        "deposed_leader_is_silent comes_to_rest after_the_same_term",
        "advance_commit": f"{REPLICATION} {COMMIT} commits_on_reply",
    },
}


def rules_for(target, function):
    number, _, twist = target.partition(":")
    rules = TESTER if number == "13" else RULES[number][function]
    return f"{rules} {twist} {CRASHES}".split()
