package main

import (
	"context"
	"encoding/base64"
	"fmt"
	"iter"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// partitions is the number of partitions per topic. Every client writes to all of them.
const partitions = 3

// maxPayload limits a payload, in bytes before base64 encoding.
const maxPayload = 150

// round is one topic and one producer per client.
type round struct {
	topic     rawclient.Topic
	histories [partitions]*history.History
	producers []*producer
	logs      [partitions][]rawclient.Batch // as read back
}

// record is one line to send.
type record struct {
	number    int64 // from 0, per producer
	partition int32
	line      []byte
}

// producer tracks the records of one client in one round and their reported outcomes.
type producer struct {
	c      *chaosTest
	round  *round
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

func (p *producer) String() string { return fmt.Sprintf("%s-%d", p.client, p.name) }

// all yields each record in order, after invoking it in the history.
func (p *producer) all() iter.Seq[record] {
	return func(yield func(record) bool) {
		rng := rand.New(rand.NewPCG(p.c.cfg.seed, 1+uint64(p.name)))
		for number := range p.count {
			value := history.Value{Producer: p.name, Number: number}
			payload := history.AppendPayload(nil, value, rng.IntN(maxPayload))
			r := record{
				number:    number,
				partition: rng.Int32N(partitions),
				line:      base64.StdEncoding.AppendEncode(nil, payload),
			}
			p.mu.Lock()
			id := p.round.histories[r.partition].Invoke(p.name, number, 1)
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
func (p *producer) sentTo(partition, i int64) (int64, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if i >= int64(len(p.byPartition[partition])) {
		return 0, fmt.Errorf("record %d of partition %d was not sent", i, partition)
	}
	return p.byPartition[partition][i], nil
}

// stored records that the client reported a record as stored. offset is -1 if it is unknown.
func (p *producer) stored(number, offset int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if number < 0 || number >= int64(len(p.sends)) || p.sends[number].known {
		p.c.violate("%v reported record %d as stored, but it was not outstanding", p, number)
		return
	}
	s := &p.sends[number]
	s.known = true
	p.acknowledged++
	if offset < 0 {
		p.withoutOffset++
		p.round.histories[s.partition].Acknowledged(s.id)
		return
	}
	p.round.histories[s.partition].Stored(s.id, batch.Offset(offset))
}

// failed reports a failed record as a violation, because all clients retry forever. number is -1 if
// the record is unknown.
func (p *producer) failed(number int64, text string) {
	p.c.violate("%v reported record %d as failed: %s", p, number, text)
}

// produce runs the client and requires every record to be acknowledged.
func (p *producer) produce(ctx context.Context) {
	if err := clients[p.client](ctx, p.c, p); err != nil {
		p.c.violate("%v: %v", p, err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.acknowledged != p.count {
		p.c.violate("%v reported %d of %d records as stored", p, p.acknowledged, p.count)
	}
}

// readBack reads the log directly from the broker and checks it against the histories and the
// wiretap.
func (r *round) readBack(c *chaosTest, conn *rawclient.Client) (history.Result, error) {
	var sum history.Result
	for i, h := range r.histories {
		log, end, err := conn.ReadLog(rawclient.FetchVersion, r.topic, int32(i))
		if err != nil {
			return sum, err
		}
		r.logs[i] = log
		c.tap.CheckLog(r.topic.Name, int32(i), log)
		records := verify.AppendRecords(nil, log, 0, parseLine, func(offset batch.Offset, err error) {
			c.violate("%s/%d offset %d: %v", r.topic.Name, i, offset, err)
		})
		h.Read(history.Read{End: end, Records: records})
		sum = sum.Plus(h.CheckRealTime().WithPrefix(fmt.Sprintf("%s/%d", r.topic.Name, i)))
	}
	return sum, nil
}

// parseLine extracts a record's value.
func parseLine(line []byte) (history.Value, error) {
	payload, err := base64.StdEncoding.AppendDecode(nil, line)
	if err != nil {
		return history.Value{}, err
	}
	return history.ParsePayload(payload)
}

// dump writes the header of each batch to a file and prints its path, to help diagnose a violation.
func (r *round) dump(c *chaosTest) error {
	for i, log := range r.logs {
		var text strings.Builder
		for _, b := range log {
			fmt.Fprintf(&text, "offset %d count %d producer ID %d epoch %d sequence %d term %d\n",
				b.BaseOffset, len(b.Records), b.ProducerID, b.Epoch, b.Sequence, b.Term)
		}
		path := filepath.Join(c.dir, fmt.Sprintf("%s-%d.txt", r.topic.Name, i))
		if err := os.WriteFile(path, []byte(text.String()), 0o600); err != nil {
			return fmt.Errorf("dump log: %w", err)
		}
		fmt.Fprintf(c.out, "log of %s/%d: %s\n", r.topic.Name, i, path)
	}
	return nil
}
