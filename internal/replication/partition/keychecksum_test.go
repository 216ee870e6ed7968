package partition

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyround"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Records are written as words, so "a=1 b=2" has the record keys a and b with the values 1 and 2.

// selfChecking returns a batch of one record whose value is an amount and its CRC-32C. All such
// values have the same CRC-32C.
func selfChecking(id batch.ProducerID, first batch.Sequence, key string, amount uint32) []byte {
	value := binary.BigEndian.AppendUint32(nil, amount)
	value = binary.LittleEndian.AppendUint32(value, crc32.Checksum(value, crc32.MakeTable(crc32.Castagnoli)))
	return batchOf(id, 0, first, 1, record.Append(nil, 0, []byte(key), value))
}

// pay sends an amount with a key from a new producer.
func (n *clusterNode) pay(key string, amount uint32) Ack {
	n.c.T.Helper()
	id := batch.ProducerID(1000 + n.Log.Segments().LastIndex())
	return n.produce(selfChecking(id, 0, key, amount))
}

func (c *cluster) setVersion3(on bool) {
	for _, n := range c.nodes {
		n.version3.Store(on)
	}
}

// wantVersion3Entries checks that the log has nothing that needs cluster version 4.
func wantVersion3Entries(t *testing.T, n *clusterNode) {
	t.Helper()
	log := n.Log.Segments()
	for i := log.FirstIndex(); i <= log.LastIndex(); i++ {
		e, err := log.Entry(i)
		must(t, err)

		var change keyrules.Change
		var keys keyrules.KeysFrame
		var duplicates keyrules.Duplicates
		switch e.Kind {
		case seglog.KindKeySettings:
			change, err = keyrules.ParseChange(e.Data)
		case seglog.KindKeys:
			keys, err = keyrules.ParseKeys(e.Data)
		case seglog.KindDuplicates:
			duplicates, err = keyrules.ParseDuplicates(e.Data)
		}
		if none := (keyrules.Digest{}); err != nil || change.Settings.Hashed || keys.Digest != none || duplicates.Digest != none {
			t.Fatalf("entry %d of kind %d needs cluster version 4: %v", i, e.Kind, err)
		}
	}
}

func rejectConflicts(s *Settings) { s.Keys.Conflict = keyrules.ConflictReject }

func wantConflict(t *testing.T, a Ack) {
	t.Helper()
	if !errors.Is(a.Err, keydedup.ErrKeyConflict) {
		t.Fatalf("ack = %+v, want ErrKeyConflict", a)
	}
}

func TestConflictsWithEqualCRCsAreFound(t *testing.T) {
	for name, change := range leaderChanges() {
		t.Run(name, func(t *testing.T) {
			c, l := keysCluster(t, rejectConflicts)
			wantAck(t, l.pay("a", 0), 0, 0)
			wantAck(t, l.send(numbered(0, 20)), 1, 0) // moves the row into a run
			l = change(c, l)

			for amount := uint32(1); amount <= 20; amount++ {
				wantConflict(t, l.pay("a", amount))
			}
			wantAck(t, l.pay("a", 0), 0, 1)
		})
	}
}

// Rows with a CRC stay valid beside those with a keyed checksum, and a leader that has not heard of
// the cluster version does not go back to CRCs.
func TestRowsFromBeforeVersion4StayValid(t *testing.T) {
	c, l := keysCluster(t, rejectConflicts)
	c.setVersion3(true)
	wantAck(t, l.send("old=1"), 0, 0)
	wantAck(t, l.produce(recordsOf(7, 0, "old=1 other=1")), 1, 1)
	wantVersion3Entries(t, l)

	l.version3.Store(false)
	wantAck(t, l.pay("new", 1), 3, 0)
	behind, _ := c.others(l)
	l.TransferTo(behind.Node)
	wantAck(t, behind.pay("newer", 1), 4, 0)

	behind = leaderChanges()["power loss"](c, behind)
	wantAck(t, behind.send("old=1"), 0, 1)
	wantConflict(t, behind.send("old=2"))
	for i, key := range []string{"new", "newer"} {
		wantAck(t, behind.pay(key, 1), batch.Offset(3+i), 1)
		wantConflict(t, behind.pay(key, 2))
	}
}

// Another partition's row has a checksum under that partition's secret, or a CRC.
func TestConflictsWithRowsOfOtherPartitions(t *testing.T) {
	for name, version3 := range map[string]bool{"both have keyed checksums": false, "only the holder has": true} {
		t.Run(name, func(t *testing.T) {
			c, l := keysCluster(t, func(s *Settings) { s.Keys.Partitions, s.Keys.Conflict = 3, keyrules.ConflictDeadLetter })
			c.setVersion3(version3)

			theirs := keyrules.NewScheme(keyrules.Settings{By: keyrules.ByKey, Hashed: true}, keyrules.Secret{9})
			rowOf := func(b []byte) keyrules.Key {
				h, _ := batch.ParseHeader(b)
				keys, err := theirs.ExtractBatch(&testCodecs, b, h)
				must(t, err)
				return keys.List[0]
			}
			l.secrets = map[int32]keyrules.Secret{2: theirs.ChecksumSecret()}
			l.findings = map[int32]map[string]keyround.Finding{2: {
				"new": {State: keyround.Stored, Offset: 7, Checksum: rowOf(selfChecking(1, 0, "new", 0)).Checksum},
				"old": {State: keyround.Stored, Offset: 3, Checksum: rowOf(recordsOf(1, 0, "old=1")).CRC},
			}}

			wantAck(t, l.pay("new", 0), keydedup.NoOffset, 1)
			wantAck(t, l.send("a=1 old=1"), 0, 1)
			if len(l.conflicts) != 0 {
				t.Fatalf("%d conflict writes for duplicates, want none", len(l.conflicts))
			}

			for amount := uint32(1); amount <= 20; amount++ {
				wantAck(t, l.pay("new", amount), keydedup.NoOffset, 1)
			}
			wantAck(t, l.send("old=2"), keydedup.NoOffset, 1)
			if len(l.conflicts) != 21 {
				t.Fatalf("%d conflict writes for 21 conflicts", len(l.conflicts))
			}
		})
	}
}

// Cluster version 3 has no replies with a secret.
func TestReplyHasTheChecksumSecretOnlyFromVersion4(t *testing.T) {
	c, l := keysCluster(t, func(s *Settings) { s.Keys.Partitions = 3 })
	c.setVersion3(true)
	wantAck(t, l.send("a=1"), 0, 0)
	ask := func(key string) keyround.Reply {
		var reply *keyround.Reply
		query := keyround.Query{Agreement: l.p.sm.keys.Pending().Settings().Agreement(), Keys: [][]byte{[]byte(key)}}
		l.p.CheckKeys(query, func(r keyround.Reply) { reply = &r })
		c.Until("the reply", func() bool { return reply != nil })
		return *reply
	}

	none := keyrules.Secret{}
	if r := ask("a"); len(r.Findings) != 1 || r.ChecksumSecret != none {
		t.Fatalf("at version 3: reply = %+v, want one finding and no secret", r)
	}
	c.setVersion3(false)
	if r := ask("a"); len(r.Findings) != 1 || r.ChecksumSecret == none || r.ChecksumSecret != l.p.Status().KeyScheme.ChecksumSecret() {
		t.Fatalf("at version 4: reply = %+v, want one finding and the secret", r)
	}
	if r := ask("b"); !r.OK || r.ChecksumSecret != none {
		t.Fatalf("for a free key: reply = %+v, want no secret", r)
	}
}
