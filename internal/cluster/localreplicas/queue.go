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

func (m *Manager) queue(set *Set, kind jobKind) {
	jobs := make([]job, len(set.occupied()))
	for i, partition := range set.occupied() {
		jobs[i] = job{Slot: set.slot(partition), kind: kind}
	}
	m.addQueue(jobs)
}

func (m *Manager) addQueue(jobs []job) {
	if len(jobs) > 0 {
		m.queues = append(m.queues, jobs)
		m.wakeup.Broadcast()
	}
}

// Start must be called before Run: topics deleted from now on may have open replicas.
func (m *Manager) Start() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.started = true
	m.replaying = true
}

// hold keeps a job until EndReplay. It returns false if the replay has already ended.
func (m *Manager) hold(j job) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if s := j.state(); m.replaying && (j.kind != follow || !s.queued) {
		m.held = append(m.held, j)
		s.queued = s.queued || j.kind == follow
	}
	return m.replaying
}

// EndReplay queues the held jobs. It returns the topics deleted since Start, whose replicas the
// manager closes and removes.
func (m *Manager) EndReplay() []*metadata.Topic {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.replaying = false
	m.addQueue(m.held)
	m.held = nil

	deleted := m.deletedInReplay
	m.deletedInReplay = nil
	return deleted
}

func (m *Manager) next() (job, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	for len(m.queues) == 0 && !m.closed {
		m.wakeup.Wait()
	}
	if m.closed {
		return job{}, false
	}

	jobs := m.queues[0]
	m.queues[0] = nil
	m.queues = m.queues[1:]
	if len(jobs) > 1 {
		m.queues = append(m.queues, jobs[1:])
	}

	if jobs[0].kind == follow {
		jobs[0].state().queued = false
	}
	return jobs[0], true
}

// postpone has a slot opened again at the next Resume.
func (m *Manager) postpone(s Slot) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s.state().waiting.Store(true)
	m.postponed = append(m.postponed, job{Slot: s, kind: openRetry})
}

// Resume queues all postponed jobs.
func (m *Manager) Resume() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.addQueue(m.postponed)
	m.retrying += len(m.postponed)
	m.postponed = nil
}

// retryDone records that an openRetry job has finished or was postponed again.
func (m *Manager) retryDone() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.retrying--
}

// HasPostponed reports whether any replica is waiting for, or undergoing, a retry.
func (m *Manager) HasPostponed() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.postponed)+m.retrying > 0
}

func (m *Manager) close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.closed = true
	m.wakeup.Broadcast()
}
