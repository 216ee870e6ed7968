package store

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
)

func replayed(t *testing.T, log []Record) *Store {
	s := New(Settings{OffsetMetadataMax: 10, OffsetsRetention: 1000}, func() Timestamp { return 1 })
	for _, r := range log {
		if err := s.Replay(r); err != nil {
			t.Fatal(err)
		}
	}
	s.FinishReplay(1)
	return s
}

func nonMember(group string) Membership { return Membership{Group: group, Generation: -1} }

func txnOf(producer int, number txn.Number) TxnCommit {
	return TxnCommit{"id", txn.Pair{ID: batch.ProducerID(producer), Epoch: 3}, txn.Ref{Number: number, Coordinator: 5}}
}

func commitOf(t TxnCommit) txn.Marker {
	return txn.Marker{ProducerID: t.ID, Number: t.Number, Commit: true}
}

func offsetsOf(topic string, partition int32, offset int64) []Commit {
	return []Commit{{Partition: Partition{topic, partition}, Offset: Offset{TopicID: [16]byte{topic[0]}, Offset: offset}}}
}

func mustStore(t *testing.T, errs []error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// wantStable checks all offsets of the group "g". In "t/0=7 t/1=unstable", partition 0 of topic t
// has the offset 7, and partition 1 has a pending one.
func wantStable(t *testing.T, s *Store, want string) {
	t.Helper()
	var got []string
	for _, c := range s.Stable("g", nil) {
		value := fmt.Sprint(c.Offset.Offset)
		if c.Unstable {
			value = "unstable"
		}
		got = append(got, fmt.Sprintf("%s/%d=%s", c.Topic, c.Index, value))
	}
	if strings.Join(got, " ") != want {
		t.Errorf("offsets = %q, want %q", got, want)
	}
}

func TestPendingOffsetRecord(t *testing.T) {
	s, open := replayed(t, nil), txnOf(2, 1<<63+4)
	offset := Offset{TopicID: [16]byte{8}, Offset: 7, LeaderEpoch: 6, Metadata: "m"}
	mustStore(t, s.CommitPending(1, nonMember("g"), open, []Commit{{Partition: Partition{"t", 9}, Offset: offset}}))
	r := s.TakeRecords()[0]
	const want = "03ed 0001 67 0001 74 00000009 8000000000000004 | 0000 0000000000000002 0003 00000005 0000000000000001 " +
		"08000000000000000000000000000000 0000000000000007 00000006 02 6d"
	if got := fmt.Sprintf("%x|%x", r.Key, r.Value); got != strings.ReplaceAll(want, " ", "") {
		t.Errorf("record = %s, want %s", got, want)
	}

	s = replayed(t, nil)
	malformed := []Record{{append(slices.Clone(r.Key), 0), r.Value}, {r.Key, append(slices.Clone(r.Value), 0)}, {r.Key, append([]byte{0, 1}, r.Value[2:]...)}}
	for n := range len(r.Key) {
		malformed = append(malformed, Record{r.Key[:n], r.Value})
	}
	for n := range len(r.Value) {
		malformed = append(malformed, Record{r.Key, r.Value[:n]})
	}
	for _, bad := range malformed {
		if err := s.Replay(bad); err == nil || s.Len() > 0 {
			t.Errorf("replay of %x: %v and %d groups, want an error and none", bad, err, s.Len())
		}
	}

	s = replayed(t, []Record{r})
	if _, joined := s.Joined("id", open.Pair); joined || !slices.Equal(s.OpenTransactions(), []txn.Open{{Pair: open.Pair, Ref: open.Ref}}) {
		t.Errorf("replayed transactions = %v, joined: %t; want %v, not joined", s.OpenTransactions(), joined, open)
	}
	s.EndTransaction(1, commitOf(open))
	if got := s.Committed("g", nil); len(got) != 1 || *got[0].Offset != offset {
		t.Errorf("committed = %+v, want %+v", got, offset)
	}
}

func TestPendingOffsetsKeepTheirGroupAndOffsetFromExpiring(t *testing.T) {
	s, open := replayed(t, nil), txnOf(1, 1)
	mustStore(t, s.Commit(1, nonMember("g"), slices.Concat(offsetsOf("t", 0, 5), offsetsOf("t", 1, 5))))
	mustStore(t, s.CommitPending(1, nonMember("g"), open, slices.Concat(offsetsOf("t", 1, 7), offsetsOf("t", 2, 7))))
	mustStore(t, s.CommitPending(1, nonMember("new"), open, offsetsOf("t", 0, 7)))
	s.Expire(1e6, Horizon{Now: 1e6, Cutoff: 1e6})
	wantStable(t, s, "t/1=unstable t/2=unstable")
	if !s.Has("new") {
		t.Error("a group with only pending offsets has expired")
	}
	s.EndTransaction(1, txn.Marker{ProducerID: open.ID, Number: open.Number})
	wantStable(t, s, "t/1=5")
	if s.Has("new") {
		t.Error("a group without offsets outlasts its transaction")
	}
}

func TestPendingOffsetsAreDeletedWithTheirOffsetGroupOrTopic(t *testing.T) {
	for name, c := range map[string]struct {
		remove func(*Store)
		want   string
	}{
		"offset": {func(s *Store) { _, _ = s.DeleteOffsets("g", []Partition{{"u", 0}}) }, "t/0=7"},
		"group":  {func(s *Store) { _ = s.Delete("g") }, ""},
		"topics": {func(s *Store) { s.DeleteTopicOffsets(s.Topics()) }, ""},
		"topic":  {func(s *Store) { s.DeleteTopicOffsets(map[Topic]bool{{"t", [16]byte{'t'}}: true, {Name: "u"}: true}) }, "u/0=8"},
	} {
		t.Run(name, func(t *testing.T) {
			s, open := replayed(t, nil), txnOf(1, 1)
			mustStore(t, s.CommitPending(1, nonMember("g"), open, slices.Concat(offsetsOf("t", 0, 7), offsetsOf("u", 0, 8))))
			c.remove(s)
			for _, s := range []*Store{replayed(t, s.TakeRecords()), s} {
				s.EndTransaction(1, commitOf(open))
				wantStable(t, s, c.want)
				if c.want == "" && s.StateBytes() != 0 {
					t.Errorf("%d bytes of state, want none", s.StateBytes())
				}
			}
		})
	}
}

func TestPendingOffsetLimits(t *testing.T) {
	s := replayed(t, nil)
	want := func(what string, producer int, offsets []Commit, want error) {
		t.Helper()
		if err := s.CommitPending(1, nonMember("g"), txnOf(producer, txn.Number(producer)), offsets)[0]; !errors.Is(err, want) {
			t.Fatalf("%s: error = %v, want %v", what, err, want)
		}
	}
	want("long metadata", 1, []Commit{{Offset: Offset{Metadata: strings.Repeat("x", 11)}}}, ErrMetadataTooLarge)
	for i := range pendingPerPartitionMax {
		want("one partition", i+1, offsetsOf("u", 0, 1), nil)
	}
	want("one partition too often", 9999, offsetsOf("u", 0, 1), ErrStateLimit)
	if s.StateBytes() < pendingPerPartitionMax*(transactionMemory+pendingMemory) {
		t.Errorf("the state has only %d bytes", s.StateBytes())
	}
	mustStore(t, s.Commit(1, nonMember("g"), slices.Concat(offsetsOf("t", 0, 5), offsetsOf("u", 0, 5))))
	want("below the soft limit", 1, offsetsOf("t", 1, 7), nil)
	s.Account("other", 0, softLimitBytes)
	want("new partition above the soft limit", 1, offsetsOf("t", 2, 7), ErrStateLimit)
	want("known partition above the soft limit", 1, offsetsOf("t", 0, 7), nil)
	s.Account("other", 0, StateBytesMax)
	want("above the limit", 2, offsetsOf("t", 0, 8), ErrStateLimit)
	s.EndTransaction(1, commitOf(txnOf(1, 1)))
	wantStable(t, s, "t/0=7 t/1=7 u/0=5")
}

// Without the move, a commit after a loss would make the group skip the records that reuse offsets.
func TestClampMovesPendingOffsetsAndKeepsThemPending(t *testing.T) {
	at, topicID := Partition{"t", 0}, [16]byte{1}
	for commit, want := range map[bool]int64{true: 30, false: 10} {
		s := replayed(t, nil)
		offset := func(n int64) []Commit { return []Commit{{Partition: at, Offset: Offset{TopicID: topicID, Offset: n}}} }
		mustStore(t, s.Commit(1, nonMember("g"), offset(10)))
		open, ended := txnOf(1, 7), txnOf(2, 8)
		mustStore(t, s.CommitPending(1, nonMember("g"), ended, offset(40)))
		s.EndTransaction(1, txn.Marker{ProducerID: ended.ID, Number: ended.Number})
		mustStore(t, s.CommitPending(1, nonMember("g"), open, offset(50)))
		log, commits := s.TakeRecords(), NewCommitSet(func(Partition) ([16]byte, bool) { return topicID, true })
		for _, r := range log {
			commits.Replay(r)
		}
		clamps := commits.Of(at).Clamp(0, 0, 30)
		if len(clamps) != 1 {
			t.Fatalf("clamps = %+v, want one", clamps)
		}
		s = replayed(t, append(log, clamps[0].Record))
		s.EndTransaction(1, txn.Marker{ProducerID: open.ID, Number: open.Number, Commit: commit})
		if got := s.Committed("g", []Partition{at})[0].Offset.Offset; got != want {
			t.Errorf("commit %t: offset = %d, want %d", commit, got, want)
		}
	}
}
