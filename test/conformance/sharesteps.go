package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// A shareStep gets a name for its share group and its topic.
type shareStep struct {
	name string
	do   func(r *shareRun, name string) error
	slow bool // it runs only with --all
}

var (
	commonShareSteps = []shareStep{
		{name: "defaults", do: (*shareRun).useDefaults},
		{name: "outcomes", do: (*shareRun).releaseAndReject},
		{name: "large-batch", do: (*shareRun).readLargeBatch},
	}
	renewStep       = shareStep{name: "renew", do: (*shareRun).renew}
	recordLimitStep = shareStep{name: "record-limit", do: (*shareRun).shareBatch}
	// lostLockStep needs a client that does not fetch ahead, which would lock the record again.
	lostLockStep = shareStep{name: "lost-lock", do: (*shareRun).loseLock}
)

// withWorker calls do with a new member of a group, and then closes it.
func (r *shareRun) withWorker(group string, mode shareMode, topics []string, do func(*shareWorker) error) error {
	r.workers++
	w, err := startShareWorker(r.program, fmt.Sprint("worker-", r.workers), group, mode, topics...)
	if err != nil {
		return err
	}
	return errors.Join(do(w), w.close())
}

// drain works until a group has finished all records of its topics, and requires exactly the wanted
// deliveries.
func (r *shareRun) drain(w *shareWorker, group string, topics []string, decide func(delivery) string, want []delivery) error {
	// Spring's container may have finished records that the worker has yet to report.
	got, err := w.work(decide, func(got []delivery) error {
		if len(got) < len(want) {
			return compareDeliveries(got, want)
		}
		return r.finished(group, topics...)
	})
	if err != nil {
		return err
	}
	return compareDeliveries(got, want)
}

// fill creates a topic with one batch, and a group of the same name with configs as NAME=VALUE.
func (r *shareRun) fill(name string, values []string, configs ...string) ([]delivery, error) {
	if err := errors.Join(r.createTopic(name, 1), r.configureGroup(name, configs...)); err != nil {
		return nil, err
	}
	return r.produce(name, 0, values...)
}

// useDefaults sets no config. The group then gets its backlog, and later records from all nodes.
func (r *shareRun) useDefaults(name string) error {
	const partitions = 3
	if err := r.createTopic(name, partitions); err != nil {
		return err
	}
	backlog, err := r.produce(name, 0, "early")
	if err != nil {
		return err
	}

	topics := []string{name}
	return r.withWorker(name, r.modes[0], topics, func(w *shareWorker) error {
		if err := r.drain(w, name, topics, nil, backlog); err != nil {
			return fmt.Errorf("before new records: %w", err)
		}

		var want []delivery
		for partition := range int32(partitions) {
			some, err := r.produce(name, partition, "one", "two", "three")
			if err != nil {
				return err
			}
			want = append(want, some...)
		}
		return r.drain(w, name, topics, nil, want)
	})
}

// releaseAndReject has records that succeed at once or on a retry, are rejected, or always fail.
func (r *shareRun) releaseAndReject(name string) error {
	const defaultDeliveryLimit = 5
	attempts := map[string]int{"accept": 1, "retry": 2, "reject": 1, "release": defaultDeliveryLimit}
	decide := func(d delivery) string {
		switch {
		case d.value != "retry":
			return d.value
		case d.count == 1:
			return "release"
		}
		return "accept"
	}

	if err := r.keepDeadLetters(name); err != nil {
		return err
	}
	records, err := r.fill(name, []string{"accept", "release", "retry", "accept", "reject", "release", "accept"})
	if err != nil {
		return err
	}

	var want []delivery
	for _, d := range records {
		for ; d.count <= attempts[d.value]; d.count++ {
			want = append(want, d)
		}
	}
	topics := []string{name}
	err = r.withWorker(name, explicitAcks, topics, func(w *shareWorker) error { return r.drain(w, name, topics, decide, want) })
	if err != nil {
		return err
	}
	return r.requireDeadLetters(name, []string{"reject", "release", "release"})
}

// readLargeBatch reads a batch with more records than the default share.partition.max.record.locks.
func (r *shareRun) readLargeBatch(name string) error {
	want, err := r.fill(name, slices.Repeat([]string{"v"}, 5000))
	if err != nil {
		return err
	}
	topics := []string{name}
	return r.withWorker(name, r.modes[0], topics, func(w *shareWorker) error { return r.drain(w, name, topics, nil, want) })
}

// readGaps requires each record of gapTopics once, and the group to move past the gaps at their ends.
func (r *shareRun) readGaps(group string, mode shareMode, isolation string) error {
	if err := r.configureGroup(group, "share.isolation.level="+isolation); err != nil {
		return err
	}
	return r.withWorker(group, mode, r.gaps.names, func(w *shareWorker) error {
		return r.drain(w, group, r.gaps.names, always("accept"), r.gaps.want(isolation))
	})
}

// renew renews a lock twice. The client returns the record again each time, as the same delivery.
func (r *shareRun) renew(name string) error {
	records, err := r.fill(name, []string{"slow"})
	if err != nil {
		return err
	}

	types := []string{"renew", "renew", "accept"}
	want := slices.Repeat(records, len(types))
	decide := func(delivery) string {
		next := types[0]
		types = append(types[1:], "accept")
		return next
	}
	topics := []string{name}
	return r.withWorker(name, explicitAcks, topics, func(w *shareWorker) error { return r.drain(w, name, topics, decide, want) })
}

// shareBatch has two workers with record_limit hold different records of one batch.
func (r *shareRun) shareBatch(name string) error {
	records, err := r.fill(name, slices.Repeat([]string{"v"}, 10*recordLimit))
	if err != nil {
		return err
	}

	mode, topics := shareMode{acks: explicitAcks.acks, limit: recordLimit}, []string{name}
	return r.withWorker(name, mode, topics, func(first *shareWorker) error {
		held, err := first.takeSome()
		if err = errors.Join(err, compareDeliveries(held, records[:recordLimit])); err != nil {
			return err
		}

		return r.withWorker(name, mode, topics, func(second *shareWorker) error {
			other, err := second.takeSome()
			if err == nil && (len(other) != recordLimit || other[0].offset < recordLimit) {
				return fmt.Errorf("the second worker got %v, while the first holds %v", other, held)
			}
			return errors.Join(err, first.mustSettle(held, always("accept")), second.mustSettle(other, always("accept")))
		})
	})
}

// loseLock requires commitSync to fail once another worker has received the record.
func (r *shareRun) loseLock(name string) error {
	if _, err := r.fill(name, []string{"slow"}, "share.record.lock.duration.ms=2000"); err != nil {
		return err
	}

	topics := []string{name}
	return r.withWorker(name, explicitAcks, topics, func(slow *shareWorker) error {
		held, err := slow.takeSome()
		if err != nil {
			return err
		}

		return r.withWorker(name, explicitAcks, topics, func(other *shareWorker) error {
			again, err := other.takeSome()
			if err != nil {
				return err
			}
			if again[0].count <= held[0].count {
				return fmt.Errorf("got the delivery %v after %v", again[0], held[0])
			}

			failures, err := slow.settle(held, always("accept"))
			if err == nil && !strings.Contains(fmt.Sprint(failures), "InvalidRecordStateException") {
				return fmt.Errorf("the accept of a lost record has the failures %q, want InvalidRecordStateException", failures)
			}
			return err
		})
	})
}

// crashLeader kills a partition's leader while a worker of each client holds a record. That record
// must return with its count raised, and the one accepted before it must not.
func crashLeader(c *shareCluster, runs []*shareRun) error {
	const topic = "crash"
	topics := []string{topic}
	if err := c.createReplicatedTopic(topic, 1, 3); err != nil {
		return err
	}

	accepted, err := c.produce(topic, 0, "accepted")
	if err != nil {
		return err
	}
	err = withEachClient(runs, func(r *shareRun) (err error) {
		group := r.name + "-" + topic
		if err := r.configureGroup(group); err != nil {
			return err
		}
		if r.survivor, err = startShareWorker(r.program, group, group, explicitAcks, topic); err != nil {
			return err
		}
		return r.drain(r.survivor, group, topics, always("accept"), accepted)
	})
	if err != nil {
		return fmt.Errorf("before the crash: %w", err)
	}

	held, err := c.produce(topic, 0, "held")
	if err != nil {
		return err
	}
	err = withEachClient(runs, func(r *shareRun) error {
		got, err := r.survivor.takeSome()
		return errors.Join(err, compareDeliveries(got, held))
	})
	if err != nil {
		return fmt.Errorf("before the crash: %w", err)
	}

	leader, err := c.leader(topic)
	if err != nil {
		return err
	}
	if err := c.nodes.Node(leader).Kill(); err != nil {
		return err
	}
	return withEachClient(runs, func(r *shareRun) error {
		return r.report("leader-crash", func() error { return r.resumeAfterCrash(held[0]) })
	})
}

// resumeAfterCrash accepts a record whose lock was lost, which must not finish it.
func (r *shareRun) resumeAfterCrash(held delivery) error {
	w := r.survivor
	failures, err := w.settle([]delivery{held}, always("accept"))
	if err != nil {
		return err
	}
	if len(failures) == 0 && r.confirms {
		return errors.New("the client reports that the accept has succeeded")
	}

	held.count++
	return errors.Join(r.drain(w, w.name, []string{held.topic}, always("accept"), []delivery{held}), w.close())
}
