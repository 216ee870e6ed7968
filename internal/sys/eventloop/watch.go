package eventloop

// Events is what has happened to a file descriptor.
type Events uint8

// An error on a socket counts as all of these.
const (
	Readable Events = 1 << iota
	Writable
	HungUp // the peer has closed its sending side
)

// event is a result of the system's poller.
type event struct {
	fd     int
	events Events
}

// poller watches file descriptors for a Loop, whose mutex guards its fields.
type poller struct {
	system   *systemPoller
	watchers map[int]func(Events)
	inUse    bool // a runner is in system.poll
}

// Watch calls notify on the loop whenever fd becomes readable or writable, until stop is called, which
// must precede the closing of fd. Only changes are reported, and some reports are spurious. notify must
// only wake a task or a goroutine. Watch fails with errors.ErrUnsupported on a system without epoll.
func (l *Loop) Watch(fd int, notify func(Events)) (stop func(), err error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.poller == nil {
		system, err := newSystemPoller()
		if err != nil {
			return nil, err
		}
		l.poller = &poller{watchers: map[int]func(Events){}, system: system}
	}
	if err := l.poller.system.add(fd); err != nil {
		l.closeUnusedPoller()
		return nil, err
	}

	l.poller.watchers[fd] = notify
	l.ensureRunner()
	return func() { l.unwatch(fd) }, nil
}

func (l *Loop) unwatch(fd int) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.poller.system.remove(fd)
	delete(l.poller.watchers, fd)
	l.closeUnusedPoller()
}

// closeUnusedPoller ends the wait of the last runner once nothing is watched.
func (l *Loop) closeUnusedPoller() {
	if len(l.poller.watchers) == 0 {
		l.poller.system.close()
		l.poller = nil
	}
}

// needsPoll reports whether file descriptors are watched, and no runner is polling them.
func (l *Loop) needsPoll() bool { return l.poller != nil && !l.poller.inUse }

// poll notifies the watchers of their events. It waits for some unless a task is due. The caller must
// hold l.mu, which is released meanwhile.
func (l *Loop) poll(r *runner) {
	p := l.poller
	if p.inUse {
		// The runner that sleeps in the poller may get no processor while this one is busy.
		l.mu.Unlock()
		r.ready = p.system.collect(r.ready[:0])
		l.mu.Lock()
	} else {
		l.usePoller(r, p)
	}

	for _, e := range r.ready {
		r.notify = append(r.notify, p.watchers[e.fd])
	}
	l.mu.Unlock()
	for i, notify := range r.notify {
		if notify != nil {
			notify(r.ready[i].events)
		}
	}
	l.mu.Lock()

	clear(r.notify)
	r.notify = r.notify[:0]
}

// usePoller fills r.ready. Nothing interrupts its wait: a task that is woken meanwhile gets a new runner.
func (l *Loop) usePoller(r *runner, p *poller) {
	waits := l.queued == 0
	if waits {
		l.deactivate(r)
	}
	p.inUse = true

	l.mu.Unlock()
	r.ready = p.system.poll(r.ready[:0], waits)
	l.mu.Lock()

	p.inUse = false
	if waits {
		l.active = append(l.active, r)
	}
}
