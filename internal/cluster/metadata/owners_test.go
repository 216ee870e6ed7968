package metadata

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/oncemq/oncemq/internal/security/quota"
)

// ownerModel is a naive record of the owners and the quotas.
type ownerModel struct {
	next   uint32
	owners map[uint32]ID
	rates  map[string]float64 // producer_byte_rate by user
}

func (m ownerModel) check(t *rapid.T, v *View) {
	if v.NextProducerIDBlock() != m.next || len(v.owners) != len(m.owners) || len(v.Quotas().Entities()) != len(m.rates) {
		t.Fatalf("next block %d, owners %v, quotas %v; want %+v", v.nextBlock, v.owners, v.quotas.Changes(), m)
	}
	for block, want := range m.owners {
		if got, ok := v.BlockOwner(block); !ok || got != want {
			t.Fatalf("owner of block %d = %x, want %x", block, got, want)
		}
	}
	for user, want := range m.rates {
		if got := v.Quotas().Rates(quota.Entity{User: quota.Part{Name: user}})[quota.ProducedBytes]; got != want {
			t.Fatalf("quota of %s = %v, want %v", user, got, want)
		}
	}
}

// Owners and quotas survive snapshots, forced recoveries and restores, and no View ever changes.
func TestOwnersAndQuotasAgainstModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s, m := stateForUsers(t, Version2), ownerModel{2, map[uint32]ID{}, map[string]float64{}}
		past := map[*View]ownerModel{}
		for i := range uint64(rapid.IntRange(1, 20).Draw(t, "steps")) {
			var c Command
			var rejected, err error
			switch rapid.IntRange(0, 6).Draw(t, "step") {
			case 0, 1:
				owners := rapid.SliceOfN(rapid.Map(rapid.Uint64Range(1, 3), number), 0, 3).Draw(t, "owners")
				if c = (&AllocateBlocks{Owners: owners}); len(owners) == 0 {
					rejected = ErrInvalidNode
				}
				for _, owner := range owners {
					m.owners[m.next], m.next = owner, m.next+1
				}
			case 2:
				user, rate := rapid.SampledFrom([]string{"a", "b"}).Draw(t, "user"), float64(rapid.IntRange(-1, 2).Draw(t, "rate"))
				c = &AlterQuotas{[]quota.Change{{Entity: quota.Entity{User: quota.Part{Name: user}}, Rates: map[string]float64{"producer_byte_rate": rate}}}}
				if rate < 0 {
					rejected = quota.ErrInvalid
				} else if m.rates[user] = rate; rate == 0 {
					delete(m.rates, user)
				}
			case 3:
				c, m.next = &RegisterNode{Node: 1, Nonce: number(100 + i), Host: "h", Port: 1}, m.next+1
			case 4:
				c, m.next = &ResetMetadata{Forced: Forced{Replica: ReplicaID(1, 1), Term: 2, Index: 9}}, m.next+counterJump
			case 5:
				s, err = s.Restored(number(2), number(2), 1000)
				m.next += 1001
			default:
				s, err = Parse(s.AppendTo(nil))
			}
			var result Result
			if c != nil {
				result, err = s.Apply(Encode(c))
			}
			if err != nil || !errors.Is(result.Rejected, rejected) {
				t.Fatalf("%+v: rejected with %v, want %v; error %v", c, result.Rejected, rejected, err)
			}
			if c, ok := c.(*AllocateBlocks); ok && rejected == nil && result.ProducerIDBlock != m.next-uint32(len(c.Owners)) {
				t.Fatalf("first block = %d of %d, next is %d", result.ProducerIDBlock, len(c.Owners), m.next)
			}
			past[s.View()] = ownerModel{m.next, maps.Clone(m.owners), maps.Clone(m.rates)}
		}
		for view, m := range past {
			m.check(t, view)
		}
	})
}

func TestOnlyTheNewestOwnersAreKept(t *testing.T) {
	s := stateForUsers(t, Version2)
	first := s.View().NextProducerIDBlock()
	for range OwnersMax / 1000 {
		if err := (&AllocateBlocks{Owners: slices.Repeat([]ID{number(1)}, 1000)}).apply(s).Rejected; err != nil {
			t.Fatal(err)
		}
	}
	full := s.View()
	apply(t, s, &AllocateBlocks{Owners: []ID{number(2)}})
	_, before := full.BlockOwner(first)
	_, after := s.View().BlockOwner(first)
	if _, second := s.View().BlockOwner(first + 1); !before || after || !second {
		t.Errorf("the oldest block is owned: %t, then %t, and the second: %t; want only the oldest evicted", before, after, second)
	}
	if allocs := testing.AllocsPerRun(10, func() { full.BlockOwner(first + 7) }); allocs != 0 {
		t.Errorf("%v allocations per lookup, want 0", allocs)
	}
	s.view.nextBlock = ProducerIDBlockMax
	if result, _ := s.Apply(Encode(&AllocateBlocks{Owners: make([]ID, 2)})); !errors.Is(result.Rejected, ErrProducerIDBlocksExhausted) {
		t.Errorf("two blocks with one left: rejected with %v", result.Rejected)
	}
}

func TestOwnersAndQuotasNeedVersion2AndAValidSnapshot(t *testing.T) {
	const owners, quotas = `"owners":[{"block":%,"owner":"00000000000000000000000000000001"}]`, `"quotas":[{"user":{"name":"a"},"rates":{"producer_ids_rate":%}}]`
	old := stateForUsers(t, Version1)
	for _, c := range []Command{&AllocateBlocks{Owners: []ID{number(1)}}, &AlterQuotas{}} {
		if result, _ := old.Apply(Encode(c)); !errors.Is(result.Rejected, ErrNotFinalized) {
			t.Errorf("%T at version 1: rejected with %v, want ErrNotFinalized", c, result.Rejected)
		}
	}
	for _, field := range []string{owners, quotas} {
		parse := func(s *State, value string) error {
			_, err := Parse(bytes.Replace(s.AppendTo(nil), []byte("{"), []byte("{"+strings.Replace(field, "%", value, 1)+","), 1))
			return err
		}
		s := stateForUsers(t, Version2)
		if err := parse(s, "1"); err != nil {
			t.Errorf("%s: %v", field, err)
		}
		if parse(old, "1") == nil || parse(New(), "1") == nil || parse(s, map[string]string{owners: "2", quotas: "-1"}[field]) == nil {
			t.Errorf("%s: accepted at version 1, without a cluster or with an invalid value", field)
		}
	}
}
