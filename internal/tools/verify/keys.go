package verify

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

// KeyHeader is the default dedup.header, under which Producer.SendKey sends a key.
const KeyHeader = "idempotency-key"

// keyConfigs makes a topic use idempotency keys, and keep them for longer than any run.
var keyConfigs = []kmsg.CreateTopicsRequestTopicConfig{
	{Name: "dedup.by", Value: new("header")},
	{Name: "dedup.header", Value: new(KeyHeader)},
	{Name: "dedup.window.ms", Value: new("2592000000")},
}

const (
	// keySequences is the number of sequences of keys. Several producers race through each.
	keySequences = producers / 2
	// One record in repeatOdds repeats an earlier key of its producer.
	repeatOdds = 4
	// A producer is restarted after one burst in restartOdds.
	restartOdds = 100
)

// errRestart ends a producer with its records in flight.
var errRestart = errors.New("restart")

// keyCursor chooses the keys of a producer and of its successors. It sends the keys of one sequence
// in order, with repeats in between, and a successor starts again at the last acknowledged one.
type keyCursor struct {
	sequence int32
	rng      *rand.Rand
	next     []int64 // by partition
	// reached has the highest key number that was acknowledged, by partition. A producer's
	// acknowledgments come in order, so the lower ones are stored too.
	reached []atomic.Int64
}

// newKeyCursor returns the cursor of the i-th producer, or nil if the run has no keys.
func (r *run) newKeyCursor(i int, rng *rand.Rand) *keyCursor {
	if !r.Keys {
		return nil
	}
	// The first names belong to producers of the load, so no marker has them.
	return &keyCursor{1 + int32(i%keySequences), rng, make([]int64, len(r.partitions)), make([]atomic.Int64, len(r.partitions))}
}

// rewind prepares the cursor for a new producer.
func (c *keyCursor) rewind() {
	for i := range c.next {
		c.next[i] = c.reached[i].Load()
	}
}

// send sends the next key or an earlier one, and reports false if p has stopped.
func (c *keyCursor) send(ctx context.Context, p *Producer, to *partition) bool {
	next, reached := &c.next[to.Partition], &c.reached[to.Partition]
	number := *next
	if number > 0 && c.rng.IntN(repeatOdds) == 0 {
		// Half of the repeats are recent, and so often in the batch of their original.
		number -= 1 + c.rng.Int64N([]int64{min(number, burstRecords), number}[c.rng.IntN(2)])
	} else {
		*next++
	}
	key := history.Value{Producer: c.sequence, Number: number}
	return p.SendKey(ctx, to.Target, to.keys, key, recordBytes, func() { reached.Store(max(reached.Load(), number)) })
}
