package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/harness"
)

// maxTrimPause limits the wait between DeleteRecords requests.
const maxTrimPause = 100 * time.Millisecond

// trimmer deletes records up to random offsets.
type trimmer struct {
	c   *chaosTest
	rng *rand.Rand
}

func newTrimmer(c *chaosTest) *trimmer {
	return &trimmer{c: c, rng: rand.New(rand.NewPCG(c.cfg.seed, 2))}
}

// connection deletes records until the connection fails or stop is closed.
func (t *trimmer) connection(ctx context.Context, conn *rawclient.Client, stop <-chan struct{}) error {
	for pause(ctx, stop, t.rng, maxTrimPause) {
		if err := t.trim(conn, t.c.Partitions[t.rng.IntN(len(t.c.Partitions))]); err != nil {
			return err
		}
	}
	return nil
}

// trim deletes either all records of a partition or up to half of them.
func (t *trimmer) trim(conn *rawclient.Client, p *harness.Partition) error {
	start, end, err := conn.Offsets(p.Topic, p.Index)
	if err != nil || start == end {
		return err
	}
	before := end
	if t.rng.IntN(4) > 0 {
		before = start + batch.Offset(t.rng.Int64N(int64(end-start)))/2
	}
	return t.delete(conn, p, before)
}

// delete deletes all records below before. There is no other deleter, so the log start offset must
// then be before, or the offset of an earlier request that got no response.
func (t *trimmer) delete(conn *rawclient.Client, p *harness.Partition, before batch.Offset) error {
	p.History.Trim(before)
	asked := max(batch.Offset(p.RequestedStart.Load()), before)
	p.RequestedStart.Store(int64(asked))
	got, err := conn.DeleteRecords(p.Topic, p.Index, before)
	if code := (*rawclient.CodeError)(nil); errors.As(err, &code) && !retriable(code.Code) {
		t.c.Violate("%v: %v", p, err)
	}
	if err != nil {
		return err
	}
	if got < before || got > asked {
		t.c.Violate("%v: after deleting before offset %d the log start offset is %d", p, before, got)
	}
	p.ConfirmedStart.Store(int64(got))
	t.c.stats.trims.Add(1)
	notify(t.c.trimmed)
	return nil
}
