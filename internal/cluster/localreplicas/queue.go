package localreplicas

import "github.com/oncemq/oncemq/internal/cluster/metadata"

// job gives a slot the replica that the newest placement has for this node, if any, or closes the
// replica because the topic was deleted.
type job struct {
	Slot
	kind jobKind
}

type jobKind uint8

const (
	openFirst jobKind = iota
	openRetry         // after postpone
	follow            // after a change of the placement
	closeAndDelete
)

func (p *Placer) queue(set *Set, kind jobKind) {
	jobs := make([]job, len(set.occupied()))
	for i, partition := range set.occupied() {
		jobs[i] = job{Slot: set.slot(partition), kind: kind}
	}
	p.addQueue(jobs)
}

func (p *Placer) addQueue(jobs []job) {
	if len(jobs) > 0 {
		p.queues = append(p.queues, jobs)
		p.wakeup.Broadcast()
	}
}

// Start must be called before Run: topics deleted from now on may have open replicas.
func (p *Placer) Start() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.started = true
	p.replaying = true
}

// hold keeps a job until EndReplay. It returns false if the replay has already ended.
func (p *Placer) hold(j job) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s := j.state(); p.replaying && (j.kind != follow || !s.queued) {
		p.held = append(p.held, j)
		s.queued = s.queued || j.kind == follow
	}
	return p.replaying
}

// EndReplay queues the held jobs. It returns the topics deleted since Start, whose replicas the
// placer closes and removes.
func (p *Placer) EndReplay() []*metadata.Topic {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.replaying = false
	p.addQueue(p.held)
	p.held = nil

	deleted := p.deletedInReplay
	p.deletedInReplay = nil
	return deleted
}

func (p *Placer) next() (job, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	for len(p.queues) == 0 && !p.closed {
		p.wakeup.Wait()
	}
	if p.closed {
		return job{}, false
	}

	jobs := p.queues[0]
	p.queues[0] = nil
	p.queues = p.queues[1:]
	if len(jobs) > 1 {
		p.queues = append(p.queues, jobs[1:])
	}

	if jobs[0].kind == follow {
		jobs[0].state().queued = false
	}
	return jobs[0], true
}

// postpone has a slot opened again at the next Resume.
func (p *Placer) postpone(s Slot) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s.state().waiting.Store(true)
	p.postponed = append(p.postponed, job{Slot: s, kind: openRetry})
}

// Resume queues all postponed jobs.
func (p *Placer) Resume() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.addQueue(p.postponed)
	p.retrying += len(p.postponed)
	p.postponed = nil
}

// retryDone records that an openRetry job has finished or was postponed again.
func (p *Placer) retryDone() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.retrying--
}

// HasPostponed reports whether any replica is waiting for, or undergoing, a retry.
func (p *Placer) HasPostponed() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.postponed)+p.retrying > 0
}

func (p *Placer) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	p.wakeup.Broadcast()
}
