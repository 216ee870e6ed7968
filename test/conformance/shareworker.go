package main

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// A share client's program has any number of workers, which are members of share groups. It responds
// as the other programs do, to these commands:
//
//	version                            the client's version
//	share NAME GROUP TOPICS MODE LIMIT start a worker for comma-separated topics, with GROUP as its
//	      WAIT                         client ID; see shareMode
//	take NAME                          TOPIC PARTITION OFFSET COUNT VALUE of the records of one
//	                                   short poll, where COUNT is the delivery count
//	settle NAME TYPE…                  accept, release, reject or renew each of those records
//	confirm NAME                       send the acknowledgments; `failed ERROR` for each failure
//	close NAME

// shareMode is how a worker acquires and acknowledges records.
type shareMode struct {
	// acks is "implicit" if the next poll accepts the records, "explicit" if the program acknowledges
	// each, and "container" if Spring does.
	acks string
	// limit is the records per fetch with record_limit, or 0 for the default, batch_optimized.
	limit int
	// fetchWait is fetch.max.wait.ms, or 0 for the default.
	fetchWait time.Duration
}

var explicitAcks = shareMode{acks: "explicit"}

func (m shareMode) String() string {
	if m.limit > 0 {
		return m.acks + "-record_limit"
	}
	return m.acks + "-batch_optimized"
}

// delivery is a record that a worker has received.
type delivery struct {
	topic     string
	partition int32
	offset    int64
	count     int
	value     string
}

func (d delivery) String() string {
	return fmt.Sprintf("%s/%d@%d #%d %.12s", d.topic, d.partition, d.offset, d.count, d.value)
}

// shareWorker is a worker of a running program.
type shareWorker struct {
	*program
	name  string
	mode  shareMode
	polls int // so far
}

func startShareWorker(p *program, name, group string, mode shareMode, topics ...string) (*shareWorker, error) {
	_, err := p.call(commandTimeout, "share", name, group, strings.Join(topics, ","), mode.acks, mode.limit, mode.fetchWait.Milliseconds())
	return &shareWorker{program: p, name: name, mode: mode}, err
}

// take polls once.
func (w *shareWorker) take() ([]delivery, error) {
	w.polls++
	lines, err := w.call(commandTimeout, "take", w.name)
	if err != nil {
		return nil, fmt.Errorf("take: %w", err)
	}

	deliveries := make([]delivery, len(lines))
	for i, line := range lines {
		d := &deliveries[i]
		if _, err := fmt.Sscan(line, &d.topic, &d.partition, &d.offset, &d.count, &d.value); err != nil {
			return nil, fmt.Errorf("take: invalid line %q: %w", line, err)
		}
	}
	return deliveries, nil
}

// takeSome polls until there are records.
func (w *shareWorker) takeSome() ([]delivery, error) {
	for begin := time.Now(); time.Since(begin) < commandTimeout; {
		if some, err := w.take(); err != nil || len(some) > 0 {
			return some, err
		}
	}
	return nil, fmt.Errorf("got no record in %v", commandTimeout)
}

// settle acknowledges the records of the last poll, and returns the failures that the client reports.
func (w *shareWorker) settle(taken []delivery, decide func(delivery) string) (failures []string, err error) {
	words := []any{"settle", w.name}
	for _, d := range taken {
		words = append(words, decide(d))
	}
	if _, err := w.call(commandTimeout, words...); err != nil {
		return nil, fmt.Errorf("settle: %w", err)
	}

	if failures, err = w.call(2*commandTimeout, "confirm", w.name); isFailure(err) {
		return nil, fmt.Errorf("confirm: %w", err)
	}
	return failures, nil
}

// mustSettle is settle for acknowledgments that must succeed.
func (w *shareWorker) mustSettle(taken []delivery, decide func(delivery) string) error {
	failures, err := w.settle(taken, decide)
	if err == nil && len(failures) > 0 {
		return fmt.Errorf("acknowledge %v: %s", taken, strings.Join(failures, "; "))
	}
	return err
}

func always(ackType string) func(delivery) string {
	return func(delivery) string { return ackType }
}

// work polls and acknowledges until done returns nil, and returns the records. done gets all records
// so far, and is called only after an empty poll.
func (w *shareWorker) work(decide func(delivery) string, done func([]delivery) error) (all []delivery, err error) {
	for lastRecord := time.Now(); ; {
		taken, err := w.take()
		if err != nil {
			return nil, err
		}

		if len(taken) == 0 {
			if err := done(all); err == nil || time.Since(lastRecord) > commandTimeout {
				return all, err
			}
			continue
		}

		lastRecord = time.Now()
		all = append(all, taken...)
		if w.mode.acks == explicitAcks.acks {
			if err := w.mustSettle(taken, decide); err != nil {
				return nil, err
			}
		}
	}
}

func (w *shareWorker) close() error {
	_, err := w.call(commandTimeout, "close", w.name)
	return err
}

// compareDeliveries requires the same deliveries in any order.
func compareDeliveries(got, want []delivery) error {
	surplus := make(map[delivery]int)
	for _, d := range got {
		surplus[d]++
	}
	for _, d := range want {
		surplus[d]--
	}

	var unexpected, missing []string
	for d, n := range surplus {
		if n > 0 {
			unexpected = append(unexpected, d.String())
		} else if n < 0 {
			missing = append(missing, d.String())
		}
	}
	if len(unexpected)+len(missing) == 0 {
		return nil
	}
	return fmt.Errorf("unexpected deliveries: %s; missing deliveries: %s", sample(unexpected), sample(missing))
}

// sample formats the size of a list and its first entries.
func sample(entries []string) string {
	slices.Sort(entries)
	return fmt.Sprintf("%d %q", len(entries), entries[:min(len(entries), 10)])
}
