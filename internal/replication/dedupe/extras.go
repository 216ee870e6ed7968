package dedupe

import "github.com/oncemq/oncemq/internal/kafka/batch"

// appendTimes holds the log append times of a producer's window in Unix milliseconds, newest batch
// first, with 0 for a batch that has none. A Table keeps them apart from its producers, so that
// only topics with LogAppendTime spend the memory.
type appendTimes [windowMax]int64

// add records the time of the batch that p has just recorded.
func (times *appendTimes) add(p *producer, ms int64) {
	copy(times[1:], times[:])
	times[0] = ms
	clear(times[p.n:])
}

// of returns the time of batch i of p's window; 0 is the oldest.
func (times *appendTimes) of(p *producer, i int) int64 { return times[int(p.n)-1-i] }

// at returns the time of the batch of p's window that is stored at base.
func (times *appendTimes) at(p *producer, base batch.Offset) int64 {
	for i := range int(p.n) {
		if p.base[i] == base {
			return times.of(p, i)
		}
	}
	return 0
}

func (t *Table) timesOf(id batch.ProducerID) appendTimes {
	if times := t.times.get(id); times != nil {
		return *times
	}
	return appendTimes{}
}

func (t *Table) setTimes(id batch.ProducerID, times appendTimes) {
	switch kept, none := t.times.get(id), times == (appendTimes{}); {
	case kept == nil && none:
	case kept == nil:
		*t.times.add(id) = times
	case none:
		t.times.remove(id)
	default:
		*kept = times
	}
}
