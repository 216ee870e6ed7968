//go:build integration

package nodesim

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/share"
)

const (
	// workTime is how long a worker spends on the records of one poll, as in docs/queues.md.
	workTime = 20 * time.Second
	// renewEvery is how often a worker renews the lock of a job that runs in the background.
	renewEvery = 10 * time.Second
)

// job is what a record asks of a worker.
type job struct {
	takes time.Duration
	// renewed means that it runs in the background, while the worker renews its lock and goes on.
	renewed bool
	// At its end a job that fails is released, and one that crashes ends the worker's process.
	fails, crashes bool
	bytes          int // of its record; 0: a few hundred

	tries atomic.Int32
}

func (j *job) checkTries(want int) error {
	if got := int(j.tries.Load()); got < want {
		return fmt.Errorf("it was tried %d times, want %d", got, want)
	}
	return nil
}

// crew is a drill in which slow workers share one queue.
type crew struct {
	*drill
	d       rng
	jobs    *drillTopic
	library library
	writers []*writer // by partition
	byValue sync.Map  // a record's value → its *job

	workers []*slowWorker
	running sync.WaitGroup
}

// submit writes the record of a job. One goroutine at a time may write to a partition.
func (c *crew) submit(partition int32, j *job) *job {
	value := c.serial.Add(1)
	c.byValue.Store(value, j)

	w := c.writers[partition]
	w.padding = j.bytes
	w.write(value)
	return j
}

func (c *crew) jobOf(l *lease) *job {
	if j, ok := c.byValue.Load(l.value); ok {
		return j.(*job)
	}
	return &job{} // the record of a snapshot
}

// hire starts workers.
func (c *crew) hire(workers int) {
	for range workers {
		w := &slowWorker{crew: c, d: c.d.fork(), watchesLocks: c.library.prefetches && c.d.chance(50), obeysThrottle: c.d.chance(50)}
		w.start()
		c.workers = append(c.workers, w)
		c.running.Go(w.run)
	}
}

// stop ends the workers.
func (c *crew) stop() {
	for _, w := range c.workers {
		w.stopped.Store(true)
		w.consumer.Load().close()
	}
	c.running.Wait()
}

func (c *crew) anyConsumer() *shareConsumer { return pick(c.d, c.workers...).consumer.Load() }

// renewing returns how many workers have a job in the background.
func (c *crew) renewing() int {
	return len(filter(c.workers, func(w *slowWorker) bool { return w.background.Load() > 0 }))
}

// slowWorker is the worker of docs/queues.md. It takes whatever all nodes have sent, works for
// workTime, and releases the other records untried.
type slowWorker struct {
	crew *crew
	d    rng
	// watchesLocks means that it also knows when a record's lock ends, as franz-go lets it.
	watchesLocks  bool
	obeysThrottle bool

	consumer   atomic.Pointer[shareConsumer] // of its current process
	background atomic.Int32                  // jobs
	stopped    atomic.Bool
}

// start starts a process of the worker.
func (w *slowWorker) start() {
	consumer := startConsumer(w.crew.jobs, w.crew.library, w.obeysThrottle)
	w.crew.note("%s starts; it watches its locks: %t, and obeys throttle times: %t", consumer.id, w.watchesLocks, w.obeysThrottle)
	w.consumer.Store(consumer)
}

func (w *slowWorker) run() {
	for {
		consumer := w.consumer.Load()
		for !w.stopped.Load() && w.work(consumer, consumer.poll(w.d.between(0, 20*time.Millisecond))) {
		}

		consumer.close()
		consumer.running.Wait()
		if w.stopped.Load() {
			return
		}
		w.start()
	}
}

// work handles the records of a poll, and returns false if one has crashed the process.
func (w *slowWorker) work(consumer *shareConsumer, polled []*lease) (alive bool) {
	var verdicts []verdict
	deadline := w.crew.now() + workTime

	for _, l := range polled {
		j := w.crew.jobOf(l)
		if j.renewed {
			w.background.Add(1)
			w.crew.running.Go(func() { w.workInBackground(consumer, l, j) })
			continue
		}

		// The acknowledgments are sent together, so the first lock to end limits the whole poll.
		end := deadline
		if w.watchesLocks {
			end = min(end, l.deadline)
		}
		if w.crew.now()+j.takes > end {
			verdicts = append(verdicts, verdict{lease: l, as: share.Release})
			continue
		}
		deadline = end

		pause(j.takes)
		v := w.judge(l, j)
		if j.crashes {
			failure := consumer.newAck(l.op, share.Release)
			failure.tried = true
			consumer.recordAcks(failure)
			w.crew.note("%s crashes", consumer.id)
			return false
		}
		verdicts = append(verdicts, v)
	}

	consumer.commit(verdicts...)
	return true
}

func (w *slowWorker) workInBackground(consumer *shareConsumer, l *lease, j *job) {
	defer w.background.Add(-1)

	end := w.crew.now() + j.takes
	for end-w.crew.now() > renewEvery && !w.stopped.Load() {
		pause(renewEvery)
		consumer.commit(verdict{lease: l, as: share.Renew})
	}
	pause(end - w.crew.now())
	consumer.commit(w.judge(l, j))
}

// judge ends a try of a job.
func (*slowWorker) judge(l *lease, j *job) verdict {
	j.tries.Add(1)
	if j.fails {
		return verdict{lease: l, as: share.Release, tried: true}
	}
	return verdict{lease: l, as: share.Accept, tried: true}
}
