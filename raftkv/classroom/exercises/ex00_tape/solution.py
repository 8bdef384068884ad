"""Exercise 0: reference solution."""

led_term_3 = "nobody"
led_term_4 = "n2"
committed = "a c"
may_vanish = "b d"
can_lead_next = "n2 n3"
