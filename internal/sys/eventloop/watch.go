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

// poller watches file descriptors for a Loop, whose mutex guards the first two fields. The runner that
// has set inUse owns the others.
type poller struct {
	watchers map[int]func(Events)
	inUse    bool

	system *systemPoller
	ready  []event
	notify []func(Events) // for each of ready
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
	p.inUse = true

	// Nothing interrupts the wait. A task that is woken meanwhile gets a new runner.
	waits := l.queued == 0
	if waits {
		l.deactivate(r)
	}
	l.mu.Unlock()
	p.ready = p.system.poll(p.ready[:0], waits)
	l.mu.Lock()
	if waits {
		l.active = append(l.active, r)
	}

	for _, e := range p.ready {
		p.notify = append(p.notify, p.watchers[e.fd])
	}
	l.mu.Unlock()
	for i, notify := range p.notify {
		if notify != nil {
			notify(p.ready[i].events)
		}
	}
	clear(p.notify)
	p.notify = p.notify[:0]
	l.mu.Lock()

	p.inUse = false
}
