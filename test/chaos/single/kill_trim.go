package main

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/internal/harness"
)

// maxTrimPause limits the wait between DeleteRecords requests.
const maxTrimPause = 100 * time.Millisecond

// trimmer deletes records up to random offsets.
type trimmer struct {
	k   *killFault
	rng *rand.Rand
}

func newTrimmer(k *killFault) *trimmer {
	return &trimmer{k: k, rng: k.Rand(2)}
}

// connection deletes records until the connection fails or stop is closed.
func (t *trimmer) connection(ctx context.Context, conn *rawclient.Client, stop <-chan struct{}) error {
	for chaos.Rest(ctx, stop, chaos.UpTo(t.rng, maxTrimPause)) {
		if err := t.trim(conn, t.k.Partitions[t.rng.IntN(len(t.k.Partitions))]); err != nil {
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

// delete deletes all records below before, whether or not the consumer has read them.
func (t *trimmer) delete(conn *rawclient.Client, p *harness.Partition, before batch.Offset) error {
	p.History.Trim(before)
	if err := t.k.deleteRecords(conn, p, before); err != nil {
		return err
	}

	t.k.stats.trims.Add(1)
	notify(t.k.trimmed)
	return nil
}
