package main

import (
	"context"
	"encoding/base64"
	"fmt"
	"iter"
	"math/rand/v2"
	"sync"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

// maxLinePayload limits a payload, in bytes before base64 encoding.
const maxLinePayload = 150

// record is one line to send.
type record struct {
	number    int64 // from 0, per producer
	partition int32
	line      []byte
}

// clientProducer tracks the records of one client in one round and their reported outcomes.
type clientProducer struct {
	n      *networkFault
	client string
	name   int32 // in the history; unique across rounds
	count  int64

	mu            sync.Mutex
	sends         []sent              // by number
	byPartition   [partitions][]int64 // record numbers per partition, in send order
	acknowledged  int64
	withoutOffset int64 // acknowledged without an offset
}

type sent struct {
	id        history.SendID
	partition int32
	known     bool // the client reported its outcome
}

func (p *clientProducer) String() string { return fmt.Sprintf("%s-%d", p.client, p.name) }

// all yields each record in order, after invoking it in the history.
func (p *clientProducer) all() iter.Seq[record] {
	return func(yield func(record) bool) {
		rng := rand.New(rand.NewPCG(p.n.cfg.seed, 1+uint64(p.name)))
		for number := range p.count {
			value := history.Value{Producer: p.name, Number: number}
			payload := history.AppendPayload(nil, value, rng.IntN(maxLinePayload))
			r := record{
				number:    number,
				partition: rng.Int32N(partitions),
				line:      base64.StdEncoding.AppendEncode(nil, payload),
			}
			p.mu.Lock()
			id := p.n.Partitions[r.partition].History.Invoke(p.name, number, 1)
			p.sends = append(p.sends, sent{id: id, partition: r.partition})
			p.byPartition[r.partition] = append(p.byPartition[r.partition], number)
			p.mu.Unlock()
			if !yield(r) {
				return
			}
		}
	}
}

// sentTo returns the number of the i-th record sent to a partition.
func (p *clientProducer) sentTo(partition, i int64) (int64, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if i >= int64(len(p.byPartition[partition])) {
		return 0, fmt.Errorf("record %d of partition %d was not sent", i, partition)
	}
	return p.byPartition[partition][i], nil
}

// stored records that the client reported a record as stored. offset is -1 if it is unknown.
func (p *clientProducer) stored(number, offset int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if number < 0 || number >= int64(len(p.sends)) || p.sends[number].known {
		p.n.Violate("%v reported record %d as stored, but it was not outstanding", p, number)
		return
	}
	s := &p.sends[number]
	s.known = true
	p.acknowledged++
	if offset < 0 {
		p.withoutOffset++
		p.n.Partitions[s.partition].History.Acknowledged(s.id)
		return
	}
	p.n.Partitions[s.partition].History.Stored(s.id, batch.Offset(offset))
}

// failed reports a failed record as a violation, because all clients retry forever. number is -1 if
// the record is unknown.
func (p *clientProducer) failed(number int64, text string) {
	p.n.Violate("%v reported record %d as failed: %s", p, number, text)
}

// produce runs the client and requires every record to be acknowledged.
func (p *clientProducer) produce(ctx context.Context) {
	if err := clients[p.client](ctx, p.n, p); err != nil {
		p.n.Violate("%v: %v", p, err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.acknowledged != p.count {
		p.n.Violate("%v reported %d of %d records as stored", p, p.acknowledged, p.count)
	}
}

// parseLine extracts a record's value.
func parseLine(line []byte) (history.Value, error) {
	payload, err := base64.StdEncoding.AppendDecode(nil, line)
	if err != nil {
		return history.Value{}, err
	}
	return history.ParsePayload(payload)
}
