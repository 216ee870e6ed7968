package main

import (
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const orderByKey = "share.order=key"

// orderedShareSteps check that a client gets each key's records in order from an ordered queue.
var orderedShareSteps = []shareStep{
	{name: "ordered-codecs", do: (*shareRun).releaseInOrder},
	{name: "ordered-expiry", do: (*shareRun).expireInOrder},
	{name: "ordered-hot-key", do: (*shareRun).followHotKey},
}

// keyedValues returns some values for each letter of keys, in turns. A value starts with its key and its
// number. It compresses to about half its size, so the broker sends a third of a batch or less without
// compression, and without the other records.
func keyedValues(keys string, each int) (values []string) {
	for number := range each {
		for _, key := range keys {
			values = append(values, fmt.Sprint(string(key), number, "-", rand.Text(), rand.Text(), rand.Text(), strings.Repeat("x", 30)))
		}
	}
	return values
}

// keyOrder checks the deliveries of one worker. A record may come only after the worker has accepted its
// key's previous record in an earlier poll, and never after its key's next record.
type keyOrder struct {
	// pending has the offsets of each key, from its latest delivery on.
	pending map[partitionKey][]int64
	// acceptedIn has the poll in which the first of those was accepted, if it was.
	acceptedIn map[partitionKey]int
	err        error
}

type partitionKey struct {
	partition int32
	key       byte
}

func newKeyOrder(records []delivery) *keyOrder {
	o := &keyOrder{pending: make(map[partitionKey][]int64), acceptedIn: make(map[partitionKey]int)}
	for _, d := range records {
		key := partitionKey{d.partition, d.value[0]}
		o.pending[key] = append(o.pending[key], d.offset)
	}
	return o
}

// checking returns decide, which then also checks each delivery.
func (o *keyOrder) checking(w *shareWorker, decide func(delivery) string) func(delivery) string {
	return func(d delivery) string {
		key := partitionKey{d.partition, d.value[0]}
		poll, accepted := o.acceptedIn[key]

		switch at := slices.Index(o.pending[key], d.offset); {
		case at == 1 && accepted && poll < w.polls:
			o.pending[key] = o.pending[key][1:]
			delete(o.acceptedIn, key)
		case at != 0 && o.err == nil:
			o.err = fmt.Errorf("got %v out of order: its key is at the offsets %v", d, o.pending[key])
		}

		outcome := decide(d)
		if outcome == "accept" {
			o.acceptedIn[key] = w.polls
		}
		return outcome
	}
}

// check returns the first violation, or an error if a key's last record was not accepted.
func (o *keyOrder) check() error {
	for key, offsets := range o.pending {
		if _, accepted := o.acceptedIn[key]; o.err == nil && (len(offsets) > 1 || !accepted) {
			return fmt.Errorf("key %c of partition %d has stopped at the offsets %v", key.key, key.partition, offsets)
		}
	}
	return o.err
}

// releaseInOrder has a partition for each codec, whose batches the client gets in trimmed parts. Every
// fifth record is released once.
func (r *shareRun) releaseInOrder(name string) error {
	if err := errors.Join(r.createTopic(name, int32(len(codecs))), r.configureGroup(name, orderByKey)); err != nil {
		return err
	}

	var records []delivery
	for partition, codec := range []kgo.CompressionCodec{
		kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression(),
	} {
		client, err := r.newClient(kgo.ProducerBatchCompression(codec))
		if err != nil {
			return err
		}
		first, err1 := r.produceWith(client, name, int32(partition), keyedValues("abcdefgh", 5)...)
		second, err2 := r.produceWith(client, name, int32(partition), keyedValues("aijk", 4)...)
		client.Close()
		if err := errors.Join(err1, err2); err != nil {
			return err
		}
		records = slices.Concat(records, first, second)
	}

	decide := func(d delivery) string {
		if d.offset%5 == 1 && d.count == 1 {
			return "release"
		}
		return "accept"
	}
	want := slices.Clone(records)
	for _, d := range records {
		if decide(d) == "release" {
			d.count++
			want = append(want, d)
		}
	}

	order, topics := newKeyOrder(records), []string{name}
	err := r.withWorker(name, paymentWorker, topics, func(w *shareWorker) error {
		return r.drain(w, name, topics, order.checking(w, decide), want)
	})
	return errors.Join(err, order.check())
}

// expireInOrder lets a worker's locks expire. Another worker must get those records again before the later
// ones of their keys.
func (r *shareRun) expireInOrder(name string) error {
	records, err := r.fill(name, keyedValues("abc", 4), orderByKey, "share.record.lock.duration.ms=1000")
	if err != nil {
		return err
	}

	topics := []string{name}
	return r.withWorker(name, paymentWorker, topics, func(stuck *shareWorker) error {
		held, err := stuck.takeSome()
		if err = errors.Join(err, compareDeliveries(held, records[:3])); err != nil {
			return err
		}

		return r.withWorker(name, paymentWorker, topics, func(w *shareWorker) error {
			order := newKeyOrder(records)
			err := r.finishWithShortLocks(w, name, order.checking(w, always("accept")))
			return errors.Join(err, order.check())
		})
	})
}

// finishWithShortLocks is finish for a worker whose acknowledgments may come too late on a loaded machine.
func (r *shareRun) finishWithShortLocks(w *shareWorker, name string, decide func(delivery) string) error {
	for began := time.Now(); ; {
		taken, err := w.take()
		if err != nil {
			return err
		}

		if len(taken) > 0 {
			if _, err := w.settle(taken, decide); err != nil {
				return err
			}
		} else if err := r.finished(name, name); err == nil || time.Since(began) > 2*commandTimeout {
			return err
		}
	}
}

// followHotKey prints the rate of a single key, which includes the test's dialogue with the program. A client
// that fetches ahead reaches it only if its acknowledgments do not wait for the end of that fetch.
func (r *shareRun) followHotKey(name string) error {
	records, err := r.fill(name, keyedValues("a", 20), orderByKey)
	if err != nil {
		return err
	}

	var times []time.Time
	decide := func(delivery) string {
		times = append(times, time.Now())
		return "accept"
	}
	order, topics := newKeyOrder(records), []string{name}
	err = r.withWorker(name, shareMode{acks: explicitAcks.acks, fetchWait: time.Second}, topics, func(w *shareWorker) error {
		return r.drain(w, name, topics, order.checking(w, decide), records)
	})
	if err := errors.Join(err, order.check()); err != nil {
		return err
	}

	last := len(times) - 1
	fmt.Fprintf(r.out, "%s: one key gets %.0f records a second\n", r.name, float64(last)/times[last].Sub(times[0]).Seconds())
	return nil
}
