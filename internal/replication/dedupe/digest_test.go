package dedupe

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// digestsFor returns a distinct digest for each of the batches, which must be in t's windows.
func digestsFor(t *Table, batches []batch.Identity) (list []BatchDigest) {
	for _, s := range batches {
		list = append(list, BatchDigest{Identity: s, Last: t.Decide(s).Last, Digest: Digest{1, byte(s.ID), byte(s.Epoch), byte(s.First)}})
	}
	return list
}

func single(id batch.ProducerID, sequence batch.Sequence) batch.Identity {
	return batch.Identity{ID: id, First: sequence, Last: sequence}
}

func TestDigestStaysWithItsBatch(t *testing.T) {
	table, first := New(Rules3, 0), single(7, 0)
	table.Record(first, 0, 0)
	list := digestsFor(table, []batch.Identity{first})
	before := table.Checksum()
	table.KeepDigests(list)
	if table.Rules() != Rules4 || table.Checksum() == before {
		t.Fatalf("rules = %d, checksum changed = %t; want Rules4 and another checksum", table.Rules(), table.Checksum() != before)
	}

	for next := batch.Sequence(1); next <= windowMax; next++ {
		parsed, err := Parse(table.Clone().AppendTo(nil))
		if err != nil {
			t.Fatal(err)
		}
		if got, ok := parsed.Digest(first, 0); !ok || got != list[0].Digest {
			t.Fatalf("before batch %d: digest = %x, %t; want %x", next, got, ok, list[0].Digest)
		}

		table.Record(single(7, next), batch.Offset(next), 0)
		if got, ok := table.Digest(single(7, next), batch.Offset(next)); !ok || got != (Digest{}) {
			t.Fatalf("new batch %d: digest = %x, %t; want none", next, got, ok)
		}
	}
	if n := table.DigestedProducers(); n != 0 {
		t.Errorf("%d producers have digests after the batch has left the window", n)
	}
}

// After an expiry, a producer can store another batch with the same identity.
func TestDigestIsNotKeptForAnotherBatch(t *testing.T) {
	table, s := New(Rules4, 0), single(7, 0)
	table.Record(s, 0, 0)
	list := digestsFor(table, []batch.Identity{s})
	table.KeepDigests(list)

	table.Expire([]ExpiredProducer{{ID: 7, NextSequence: 1}})
	table.Record(s, 1, 0)
	table.KeepDigests(list)
	if n := table.DigestedProducers(); n != 0 {
		t.Errorf("%d producers have digests, want none", n)
	}
}

func TestWithoutDigestReturnsTheLowestProducers(t *testing.T) {
	table := New(Rules4, 0)
	var all []batch.Identity
	for offset := range batch.Offset(300) {
		all = append(all, single(batch.ProducerID(offset/3), batch.Sequence(offset%3)))
		table.Record(all[offset], offset, 0)
	}

	pending := NewPendingState(table)
	for done := 0; done < 200; done += 8 {
		got := pending.WithoutDigest(200, 8)
		if !slices.Equal(got, all[done:done+8]) {
			t.Fatalf("after %d digests: %v, want %v", done, got, all[done:done+8])
		}
		pending.KeepDigests(digestsFor(table, got))
	}
	if got := pending.WithoutDigest(200, 8); len(got) > 0 {
		t.Errorf("batches from offset 200 on are returned: %v", got)
	}
}

// A scan for idle producers skips one whose digest is pending, and must find it afterward.
func TestProducerWithADigestStillExpires(t *testing.T) {
	table := New(Rules4, 0)
	table.SetClock(1000)
	table.Record(single(7, 0), 0, 0)
	table.SetClock(9000)

	pending := NewPendingState(table)
	list := digestsFor(table, pending.WithoutDigest(1, 1))
	pending.KeepDigests(list)
	if idle := pending.Idle(5000, 1); len(idle) > 0 {
		t.Fatalf("a producer with a pending proposal is idle: %v", idle)
	}

	table.KeepDigests(list)
	pending.DigestsApplied(list)
	if idle := pending.Idle(5000, 1); len(idle) != 1 {
		t.Errorf("idle producers = %v, want producer 7", idle)
	}
}

// Whatever is in flight, the pending state has the checksum of a table that has applied it all.
func TestPendingDigestsAgreeWithTheLog(t *testing.T) {
	for seed := range uint64(50) {
		rng := rand.New(rand.NewPCG(seed, 0))
		table, whole := New(Rules4, 0), New(Rules4, 0)
		pending := NewPendingState(table)
		var inFlight []func()
		var next [3]batch.Identity

		for offset := range batch.Offset(200) {
			switch id := rng.IntN(len(next)); rng.IntN(8) {
			case 0, 1:
				s := next[id]
				s.ID = batch.ProducerID(id)
				pending.Record(s, offset, 0)
				whole.Record(s, offset, 0)
				inFlight = append(inFlight, func() { table.Record(s, offset, 0); pending.Applied(s) })
				next[id] = batch.Identity{Epoch: s.Epoch, First: s.Last + 1, Last: s.Last + 1}
			case 2:
				if list := digestsFor(table, pending.WithoutDigest(offset, 2)); len(list) > 0 {
					pending.KeepDigests(list)
					whole.KeepDigests(list)
					inFlight = append(inFlight, func() { table.KeepDigests(list); pending.DigestsApplied(list) })
				}
			case 3:
				if list := pending.Idle(0, 1); rng.IntN(4) == 0 && len(list) > 0 {
					pending.Expire(list)
					whole.Expire(list)
					inFlight = append(inFlight, func() { table.Expire(list); pending.ExpireApplied(list) })
				} else if rng.IntN(4) == 0 {
					next[id] = batch.Identity{Epoch: next[id].Epoch + 1}
				}
			default:
				if len(inFlight) > 0 {
					inFlight[0]()
					inFlight = inFlight[1:]
				}
			}

			if pending.Checksum() != whole.Checksum() {
				t.Fatalf("seed %d: the checksums differ at step %d", seed, offset)
			}
		}
	}
}

func TestParseRejectsInvalidDigests(t *testing.T) {
	table := New(Rules4, 0)
	table.Record(single(7, 0), 0, 0)
	list := digestsFor(table, []batch.Identity{single(7, 0)})
	table.KeepDigests(list)
	withoutDigest := func(b []byte) []byte {
		return append(bytes.Clone(b[:len(b)-digestBytes]), make([]byte, digestBytes)...)
	}

	state := table.AppendTo(nil)
	for name, b := range map[string][]byte{
		"truncated": state[:len(state)-1], "zero": withoutDigest(state), "older rules": append([]byte{0, byte(Rules3)}, state[2:]...),
	} {
		if _, err := Parse(b); err == nil {
			t.Errorf("Parse accepted digests that are %s", name)
		}
	}

	entry := AppendDigests(nil, list)
	if got, err := ParseDigests(entry); err != nil || !slices.Equal(got, list) {
		t.Fatalf("ParseDigests = %v, %v; want %v", got, err, list)
	}
	for name, b := range map[string][]byte{
		"empty": nil, "truncated": entry[1:], "zero": withoutDigest(entry), "negative": append([]byte{0x80}, entry[1:]...),
		"too many": bytes.Repeat(entry, MaxDigestsPerEntry+1),
	} {
		if _, err := ParseDigests(b); err == nil {
			t.Errorf("ParseDigests accepted an entry that is %s", name)
		}
	}
}
