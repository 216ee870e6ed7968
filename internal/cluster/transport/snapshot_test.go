package transport

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

func randomBytes(n int) []byte {
	b := make([]byte, n)
	rand.NewChaCha8([32]byte{1}).Read(b)
	return b
}

// A snapshot is interleaved with other Raft groups' entries, so neither blocks the other.
func TestSnapshotIsInterleavedWithEntries(t *testing.T) {
	for _, c := range []struct{ state, apps, app, beforeMin, beforeMax int }{
		{20 * mib, 500, 10 * kib, 500, 500}, // 80 chunks and 5 batches
		{5 * mib, 40, mib, 15, 25},          // 20 chunks and 40 batches
	} {
		w := newTestNetwork(true)
		a, b := w.pair(t)
		thaw := w.freeze(1)
		state, payload := randomBytes(c.state), randomBytes(c.app)
		a.transport.Send(1, []*pb.Message{snapOf(1, 2, state)})
		for i := range uint64(c.apps) {
			a.transport.Send(2, []*pb.Message{appOf(1, 2, i, payload)})
		}
		thaw()
		before := 0
		for next := 0; next <= c.apps; next++ {
			e := b.await(t, "message")
			if e.group == 1 {
				if before = next; !bytes.Equal(e.m.GetSnapshot().GetData(), state) || e.m.GetSnapshot().GetMetadata().GetIndex() != 99 {
					t.Error("the snapshot arrived modified")
				}
				continue
			}
			if got := int(e.m.GetIndex()); got != next && got != next-1 {
				t.Fatalf("got message %d, want %d", got, next)
			}
		}
		if before < c.beforeMin || before > c.beforeMax {
			t.Errorf("%d of %d messages arrived before a snapshot of %d bytes", before, c.apps, c.state)
		}
		if e := a.await(t, "sent"); !e.ok || e.group != 1 {
			t.Errorf("SnapshotSent = %+v, want success for group 1", e)
		}
		closeAll(a, b)
	}
}

// More than snapshotsOpen snapshots of any size all arrive, and each is reported once.
func TestManySnapshots(t *testing.T) {
	a, b := newTestNetwork(false).pair(t)
	states := [][]byte{nil, {1}, randomBytes(chunkBytes), randomBytes(chunkBytes + 1), randomBytes(3 * mib), randomBytes(2*mib + 7), {2}, {3}, {4}}
	for g, s := range states {
		a.transport.Send(raftid.Group(g), []*pb.Message{snapOf(1, 2, s)})
	}
	for range states {
		if e := b.await(t, "message"); !bytes.Equal(e.m.GetSnapshot().GetData(), states[e.group]) {
			t.Errorf("snapshot %d arrived modified, with %d bytes", e.group, len(e.m.GetSnapshot().GetData()))
		}
	}
	reported := map[raftid.Group]bool{}
	for range states {
		e := a.await(t, "sent")
		if !e.ok || reported[e.group] {
			t.Errorf("snapshot %d: SnapshotSent = %+v, want one success", e.group, e)
		}
		reported[e.group] = true
	}
}

// Snapshots in flight fail when their connection closes, and no part of them is delivered.
func TestSnapshotsEndWithTheConnection(t *testing.T) {
	w := newTestNetwork(true)
	a, b := w.pair(t)
	var all []*pb.Message
	for range 6 {
		all = append(all, snapOf(1, 2, randomBytes(5*mib)))
	}
	a.transport.Send(1, all)
	w.kill(2)
	for range all {
		if e := a.await(t, "sent"); e.ok {
			t.Error("an interrupted snapshot was reported as sent")
		}
	}
	b.listener.Close()
	for len(b.events) > 0 {
		if e := <-b.events; e.what == "message" {
			t.Errorf("a partial snapshot was delivered: %v", e.m.GetType())
		}
	}
}

// An invalid chunk sequence closes the connection without a panic or a delivery.
func TestInvalidChunksCloseConnection(t *testing.T) {
	begin := func(number uint64, size int) frame {
		head := binary.BigEndian.AppendUint64(nil, number)
		return frame{kindSnapshot, appendMessage(head, 1, snapOf(1, 2, make([]byte, size))), nil}
	}
	chunk := func(number, at uint64, size int) frame {
		return frame{kindChunk, binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, number), at), make([]byte, size)}
	}
	for name, frames := range map[string][]frame{
		"twice":       {begin(1, 10), begin(1, 10)},
		"unknown":     {begin(1, 10), chunk(2, 0, 5)},
		"gap":         {begin(1, 10), chunk(1, 0, 5), chunk(1, 6, 1)},
		"again":       {begin(1, 10), chunk(1, 0, 5), chunk(1, 0, 5)},
		"too long":    {begin(1, 10), chunk(1, 0, 11)},
		"empty":       {begin(1, 10), chunk(1, 0, 0)},
		"too many":    {begin(1, 10), begin(2, 10), begin(3, 10), begin(4, 10), begin(5, 10)},
		"not a chunk": {{kindMessage, begin(1, 10).head[8:], nil}},
		"no snapshot": {{kindSnapshot, append(make([]byte, 8), appendMessage(nil, 1, testMessage(pb.MsgVote, 1, 2, 3))...), nil}},
	} {
		handler := newRecorder()
		c := &connection{p: &peer{t: &Transport{config: Config{Self: 2, Handler: handler}}, id: 1}, queue: newQueue(mib)}
		var err error
		for i, f := range frames {
			if err = c.receive(f); err != nil && i < len(frames)-1 {
				t.Errorf("%s: frame %d: %v", name, i, err)
			}
		}
		if !errors.Is(err, errSnapshot) || len(handler.events) > 0 {
			t.Errorf("%s: %v, and %d events", name, err, len(handler.events))
		}
	}
}

// Misaddressed messages are dropped, and later ones are still delivered.
func TestMisaddressedMessagesAreDropped(t *testing.T) {
	a, b := newTestNetwork(true).pair(t)
	forged := testMessage(pb.MsgVote, 3, 2, 1)
	a.transport.Send(1, []*pb.Message{forged, testMessage(pb.MsgVote, 1, 2, 2)})
	if e := b.await(t, "message"); e.m.GetIndex() != 2 {
		t.Errorf("got %v, want the message with index 2", e.m)
	}
}
