"""Exercise 0: read a trace. Run ``raftkv learn check 0`` to test it, ``raftkv learn hint 0`` for help.

 1  n1 becomes candidate in term 2
 2  n1 -> n2 RequestVote term 2, last 1:1
 3  n2 votes for n1 in term 2
 4  n1 -> n3 RequestVote term 2, last 1:1
 5  n3 votes for n1 in term 2
 6  n2 -> n1 RequestVoteReply term 2, granted
 7  n1 becomes leader of term 2
 8  a client writes a at n1
 9  n1 -> n2 AppendEntries term 2, after 1:1 [2:2 noop], commit 1
10  n2 follows n1 in term 2
11  n2 -> n1 AppendEntriesReply term 2, holds up to 2
12  n1 applies [2:2 noop]
13  n1 -> n2 AppendEntries term 2, after 2:2 [3:2 a], commit 2
14  n2 applies [2:2 noop]
15  n2 -> n1 AppendEntriesReply term 2, holds up to 3
16  n1 applies [3:2 a]
17  a partition separates n1 from n2 and n3
18  a client writes b at n1
19  n3 becomes candidate in term 3
20  n3 -> n2 RequestVote term 3, last 1:1
21  n2 follows nobody in term 3
22  n2 does not vote for n3 in term 3
23  n2 -> n3 RequestVoteReply term 3, refused
24  n2 becomes candidate in term 4
25  n2 -> n3 RequestVote term 4, last 3:2
26  n3 becomes follower in term 4
27  n3 votes for n2 in term 4
28  n3 -> n2 RequestVoteReply term 4, granted
29  n2 becomes leader of term 4
30  n2 -> n3 AppendEntries term 4, after 3:2 [4:4 noop], commit 2
31  n3 follows n2 in term 4
32  n3 -> n2 AppendEntriesReply term 4, refused 3, try 1:1
33  n2 -> n3 AppendEntries term 4, after 1:1 [2:2 noop, 3:2 a, 4:4 noop], commit 2
34  n3 applies [2:2 noop]
35  n3 -> n2 AppendEntriesReply term 4, holds up to 4
36  n2 applies [3:2 a, 4:4 noop]
37  a client writes c at n2
38  n2 -> n3 AppendEntries term 4, after 4:4 [5:4 c], commit 4
39  n3 applies [3:2 a, 4:4 noop]
40  n3 -> n2 AppendEntriesReply term 4, holds up to 5 (lost)
41  a client writes d at n2
42  n2 -> n3 AppendEntries term 4, after 5:4 [6:4 d], commit 4 (lost)
43  the partition heals
"""

# Replace each ... with a string of names from the trace, in any order: "n1", "a b", "nobody".

led_term_3 = ...  # which server was the leader of term 3?
led_term_4 = ...  # which server was the leader of term 4?
committed = ...  # which of a, b, c, d are committed, and so can never be lost?
may_vanish = ...  # which of them may still be lost?
can_lead_next = ...  # which servers could win an election that starts now?
