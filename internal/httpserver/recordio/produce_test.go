package recordio

import "testing"

// The deliveries of a principal that is over its quota look like those to a stalled partition.
func TestStalledDeliveriesShedOnlyTheirOwnPrincipals(t *testing.T) {
	var s stalls
	of := func(user string) *delivery { return &delivery{caller: &Caller{Principal: user}} }
	for _, user := range []string{"a", "b"} {
		for i := range principalStalledMax {
			if d := of(user); s.sheds(d) || !s.enter(d) {
				t.Fatalf("delivery %d of %s has no place", i, user)
			}
		}
		if d := of(user); !s.sheds(d) || s.enter(d) {
			t.Errorf("a delivery of %s beyond its limit may wait", user)
		}
		if s.sheds(of("c")) {
			t.Errorf("the deliveries of %s shed another principal's", user)
		}
	}
	if s.enter(of("c")) {
		t.Error("a delivery beyond the node's limit may wait")
	}
}
