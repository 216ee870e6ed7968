package memlimit

import (
	"testing"
	"time"
)

func newAllowances(limit, partitionMax int64) *Allowances {
	s := new(Allowances)
	s.SetLimits(limit, partitionMax, 1)
	return s
}

// fill claims 10 bytes at a time for the partitions in turn until none has room, and returns the
// claims. A nil client stands for a new one each time.
func fill(s *Allowances, client *Client, partitions ...Partition) (claims []Claim) {
	for before := -1; before < len(claims); {
		before = len(claims)
		for _, p := range partitions {
			by := client
			if by == nil {
				by = new(Client)
			}
			if c, ok := s.TryClaim(p, by, 10); ok {
				claims = append(claims, c)
			}
		}
	}
	return claims
}

func partitionsOf(topics, each int) (all []Partition) {
	for i := range topics * each {
		all = append(all, Partition{[16]byte{byte(i % topics), 1}, int32(i / topics)})
	}
	return all
}

func TestStalledOwnersLeaveRoom(t *testing.T) {
	for name, x := range map[string]struct {
		partitions   []Partition
		client       *Client
		partitionMax int64
		want         int64
		other        Partition
	}{
		"partition":          {partitionsOf(1, 1), nil, 1200, 400, Partition{[16]byte{0, 1}, 1}},
		"partition maximum":  {partitionsOf(1, 1), nil, 300, 300, Partition{[16]byte{0, 1}, 1}},
		"several partitions": {partitionsOf(1, 2), nil, 1200, 480, Partition{[16]byte{0, 1}, 2}},
		"wide topic":         {partitionsOf(1, 100), nil, 1200, 600, Partition{}},
		"three wide topics":  {partitionsOf(3, 100), nil, 1200, 900, Partition{}},
		"client":             {partitionsOf(100, 1), new(Client), 1200, 900, Partition{}},
	} {
		s := newAllowances(1200, x.partitionMax)
		claims := fill(s, x.client, x.partitions...)
		s.Sweep()
		if more := fill(s, x.client, x.partitions...); s.Reserved() != x.want || len(more) > 0 {
			t.Errorf("%s: %d bytes held, %d claims after a sweep; want %d and none", name, s.Reserved(), len(more), x.want)
		}
		other, ok := s.TryClaim(x.other, new(Client), 5000)
		if !ok {
			t.Errorf("%s: no room for another partition", name)
		}
		for _, c := range append(claims, other) {
			c.Release()
		}
		if s.Sweep(); s.Reserved() != 0 || len(s.partitions)+len(s.topics) > 0 {
			t.Errorf("%s: %d bytes, %d partitions and %d topics left, want none", name, s.Reserved(), len(s.partitions), len(s.topics))
		}
	}
}

func TestFullAllowancesAdmitOneSmallClaimPerIdleTopic(t *testing.T) {
	s := newAllowances(1200, 1200)
	fill(s, nil, partitionsOf(200, 1)...)
	for i, x := range []struct {
		bytes int64
		want  bool
	}{{2, false}, {1, true}, {1, false}} {
		if _, ok := s.TryClaim(Partition{}, new(Client), x.bytes); ok != x.want {
			t.Errorf("claim %d of %d bytes: granted = %v, want %v", i, x.bytes, ok, x.want)
		}
	}
}

func TestTicketsAreGrantedInOrder(t *testing.T) {
	s := newAllowances(1200, 10)
	greedy := new(Client)
	first, _ := s.TryClaim(Partition{}, new(Client), 10)
	s.TryClaim(Partition{Index: 1, Topic: [16]byte{1}}, greedy, 900)
	limited, withdrawn := s.Enqueue(Partition{}, greedy, 10), s.Enqueue(Partition{}, new(Client), 10)
	large, small := s.Enqueue(Partition{}, new(Client), 50), s.Enqueue(Partition{}, new(Client), 2)
	if _, ok := withdrawn.End(); ok {
		t.Fatal("ticket granted for a full partition")
	}
	s.Sweep()
	first.Release()
	<-large.Granted
	claim, _ := large.End()
	if got := s.Reserved(); got != 950 {
		t.Fatalf("%d bytes held, want 950: only the large ticket granted", got)
	}
	claim.Release()
	<-small.Granted
	if _, ok := limited.End(); ok || len(s.blocked) > 0 {
		t.Errorf("client at its bound: granted = %v, %d partitions blocked; want false and 0", ok, len(s.blocked))
	}
}

func TestAllowanceIsSlowUntilItHasTurnedOver(t *testing.T) {
	s := newAllowances(1200, 20)
	claims := fill(s, nil, Partition{})
	ticket, start := s.Enqueue(Partition{}, new(Client), 10), time.Unix(100, 0)
	for i, want := range []time.Duration{0, 0, 2} {
		if got := ticket.SlowSince(start.Add(time.Duration(i))).Sub(start); got != want {
			t.Errorf("after %d of 2 releases: slow since %v, want %v", i, got, want)
		}
		claims[min(i, 1)].Release()
	}
}
