package produce

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// ownNode is a Node.
type ownNode struct {
	batching Batching
	stamp    Stamp
}

func (n *ownNode) Batching(string) Batching { return n.batching }
func (n *ownNode) MetadataStamp() Stamp     { return n.stamp }

func TestLookupIsReusedOnlyWhileItWouldGiveTheSame(t *testing.T) {
	same := Stamp{State: 1}
	for name, test := range map[string]struct {
		second     Stamp // the first call has the stamp same
		keyed      bool
		topicScope bool
		principal  string
		pause      time.Duration
		wantsReuse bool
	}{
		"no key":                      {second: same, wantsReuse: true},
		"a change":                    {second: Stamp{State: 2, Current: true}},
		"another caller":              {second: same, principal: "b"},
		"too old":                     {second: same, pause: cacheAgeMax},
		"key on a single node":        {second: Stamp{State: 1, Current: true}, keyed: true, wantsReuse: true},
		"topic scope with a lease":    {second: Stamp{State: 1, Leased: true}, keyed: true, topicScope: true, wantsReuse: true},
		"topic scope without a lease": {second: same, keyed: true, topicScope: true},
		"partition scope":             {second: Stamp{State: 1, Leased: true}, keyed: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			topic, lookups := newFakeTopic(1), 0
			borrow := func(_ context.Context, node int32) (kmsg.Requestor, func(), error) {
				if node == ForMetadata {
					lookups++
				}
				return topic, func() {}, nil
			}
			node := &ownNode{batching: Batching{BytesMax: 1 << 20, TopicScope: test.topicScope}, stamp: same}
			w := NewWriter(node, time.Now)

			for i, principal := range []string{"", test.principal} {
				caller := &Caller{Identity: Identity{Principal: principal}, Borrow: borrow}
				record := Record{Key: []byte{byte(i)}}
				if test.keyed {
					record.IdempotencyKey = record.Key
				}
				if _, err := w.Produce(t.Context(), caller, "t", []Record{record}); err != nil {
					t.Fatal(err)
				}
				node.stamp = test.second
				<-time.After(test.pause)
			}
			if (lookups == 1) != test.wantsReuse {
				t.Errorf("%s: %d lookups for two calls, want reuse: %v", name, lookups, test.wantsReuse)
			}
		})
	}
}
