package broker_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cluster/deadletter"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/security"
)

// createRejecting creates the topic t, which rejects conflicts and has the key k with the value 1.
func (c conflictClient) createRejecting() metadata.ID {
	c.t.Helper()
	configs := map[string]*string{"dedup.by": new("header"), "cleanup.policy": new("delete")}
	r, err := c.Admin.CreateTopic(c.t.Context(), 1, 3, configs, "t")
	c.want("create", err, nil)

	pass(time.Second)
	c.want("original", c.produce("t", payment(0, "k", "1")), nil)
	return metadata.ID(r.ID)
}

func TestRejectedConflictIsKeptWithAMark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startConflictCluster(t)
		id := c.createRejecting()

		for range 2 { // a repeat adds no second copy
			err := c.produce("t", payment(0, "a", "10"), payment(0, "k", "2"), payment(0, "b", "20"))
			c.want("batch with a conflict", err, kerr.InvalidRecord)
		}
		c.want("its valid records, with other values", c.produce("t", payment(0, "a", "11"), payment(0, "b", "21")), nil)

		// The copy was committed before the rejection, so it outlasts its leader.
		node := c.brokers[0].Node()
		c.stop(int(node.Leadership(node.Topics().ConflictsTopic(), deadletter.ConflictsPartition(id)).Leader))
		pass(10 * time.Second)
		if got := c.wantConflicts("t", "2")[0]; !got.Rejected || *got.Original != (adminapi.RecordLocation{}) {
			t.Errorf("conflict = %+v, want a rejected one whose original is at offset 0", got)
		}

		// The next sender sees a success, so the marked copy cannot stand in for its record.
		c.want("alter", c.alter("t", "dedup.conflict", "dead-letter"), nil)
		c.want("the same conflict", c.produce("t", payment(0, "k", "2")), nil)
		if got := c.wantConflicts("t", "2 2"); !got[0].Rejected || got[1].Rejected {
			t.Errorf("conflicts = %+v, want only the first one marked", got)
		}
	})
}

// A sender without a response cannot send the valid records again, and does not know of its conflict.
func TestConflictWithAcksZeroIsKeptWithoutAMark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startConflictCluster(t)
		c.createRejecting()
		oneWay := c.as("User:admin", kgo.RequiredAcks(kgo.NoAck()), kgo.DisableIdempotentWrite())

		c.want("batch with a conflict", oneWay.produce("t", payment(0, "a", "10"), payment(0, "k", "2"), payment(0, "b", "20")), nil)
		pass(time.Second)
		c.wantValues("t", "1 10 20")
		if got := c.wantConflicts("t", "2")[0]; got.Rejected {
			t.Errorf("conflict = %+v, want it without a mark", got)
		}

		// A record without a key has no copy, so its batch is invalid as a whole.
		c.want("batch with a missing key", oneWay.produce("t", payment(0, "c", "30"), payment(0, "", "40")), nil)
		pass(time.Second)
		c.wantValues("t", "1 10 20")
	})
}

// Earlier releases let clients use the name, and such a topic must not make conflicts wait forever.
func TestConflictIsRejectedWithoutACopyIfAnOrdinaryTopicHasTheName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startConflictCluster(t)
		_, err := c.Admin.CreateTopic(t.Context(), 1, 3, nil, conflictTopic)
		c.want("create the ordinary topic", err, nil)
		c.createRejecting()

		c.want("conflict", c.produce("t", payment(0, "k", "2")), kerr.InvalidRecord)
		if got := c.KeyConflicts(t.Context(), "t", []byte("k"), func() bool { return false }); got.Found != nil {
			t.Errorf("has conflicts = %v, want that to be unknown", *got.Found)
		}

		c.want("delete the ordinary topic", c.delete(conflictTopic), nil)
		pass(time.Second)
		_, err = c.Admin.CreateTopic(t.Context(), 1, 3, nil, conflictTopic)
		c.want("take the name again", err, kerr.InvalidTopicException)
	})
}

func TestConflictIsRejectedWithoutACopyIfItsTopicCannotBeCreated(t *testing.T) {
	for _, setting := range []string{"partition.max.per.node=4", "offsets.topic.replication.factor=4"} {
		synctest.Test(t, func(t *testing.T) {
			c := startConflictCluster(t, setting)
			c.createRejecting()

			sender := c.as("User:admin", kgo.RecordDeliveryTimeout(time.Minute))
			c.want("conflict with "+setting, sender.produce("t", payment(0, "k", "2")), kerr.InvalidRecord)
			c.want("next record", sender.produce("t", payment(0, "a", "10")), nil)
			if c.brokers[0].Node().Topics().ConflictsTopic() != nil {
				t.Errorf("%s exists despite %s", conflictTopic, setting)
			}

			// A topic that acknowledges conflicts cannot do without the copies.
			if c.alter("t", "dedup.conflict", "dead-letter") == nil {
				t.Errorf("dedup.conflict=dead-letter is accepted with %s", setting)
			}
		})
	}
}

func TestUserWithoutReadCannotProbeAStoredValueQuickly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startConflictCluster(t)
		c.createRejecting()
		c.enforce()

		// wait returns how long a new producer of a user waits for the result of one record.
		wait := func(user security.Principal, r *kgo.Record, want error) time.Duration {
			t.Helper()
			start := time.Now()
			c.want(fmt.Sprintf("value %s of %s", r.Value, user), c.as(user).produce("t", r), want)
			return time.Since(start)
		}

		for guess := range 10 {
			if took := wait("User:denied", payment(0, "k", fmt.Sprint(100+guess)), kerr.InvalidRecord); took > 5*time.Second {
				t.Fatalf("guess %d took %v, although it is within the burst", guess, took)
			}
		}

		// The limit concerns neither new keys nor a user who could read the record anyway.
		if took := wait("User:denied", payment(0, "new", "1"), nil); took > 5*time.Second {
			t.Errorf("a new key took %v", took)
		}
		for guess := range 12 {
			if took := wait("User:app", payment(0, "k", fmt.Sprint(100+guess)), kerr.InvalidRecord); took > 5*time.Second {
				t.Fatalf("conflict %d of a reader took %v", guess, took)
			}
		}

		// The right guess must wait like a wrong one, or else the delay would tell them apart.
		wrong := wait("User:denied", payment(0, "k", "200"), kerr.InvalidRecord)
		right := wait("User:denied", payment(0, "k", "1"), nil)
		if wrong < 40*time.Second || right < 40*time.Second {
			t.Errorf("beyond the burst, a wrong guess took %v and the right one %v, want about a minute each", wrong, right)
		}
	})
}
