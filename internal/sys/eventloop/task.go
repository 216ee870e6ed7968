package eventloop

// Phase is a part of a pass. A task that is woken for a later phase runs in the same pass.
type Phase uint8

// The phases, in the order in which they run.
const (
	Input  Phase = iota // reads sockets and the results of the disk
	Turn                // runs the replicas
	Output              // writes to sockets
	Disk                // submits writes, last because the file system can delay that call
	phases
)

// taskState is guarded by Loop.mu.
type taskState uint8

const (
	idle taskState = iota
	queued
	running
	runningAndWoken // it is queued again when it returns
)

// Task is a function that a Loop calls after each Wake. Its methods are safe for concurrent use.
type Task struct {
	loop  *Loop
	phase Phase
	name  string
	run   func()

	state  taskState
	runner *runner // nil unless the task is running
	next   *Task   // in its queue
}

// NewTask returns a task that calls run in the given phase. The watchdog reports it by name. A nil Loop
// gives the task a loop of its own, so that it may always block.
func (l *Loop) NewTask(phase Phase, name string, run func()) *Task {
	if l == nil {
		l = new(Loop)
	}
	return &Task{loop: l, phase: phase, name: name, run: run}
}

// Wake makes the task run soon. Calls before it begins to run coalesce. Wake never blocks, and never
// runs the task itself, so the caller may hold any lock.
func (t *Task) Wake() {
	l := t.loop
	l.mu.Lock()
	defer l.mu.Unlock()

	switch t.state {
	case idle:
		l.enqueue(t)
		l.ensureRunner()
	case running:
		t.state = runningAndWoken
	case queued, runningAndWoken:
	}
}

// Leave hands the other tasks to another runner, so that this one may block until it returns. It does
// nothing if the task is not running, or has left already.
func (t *Task) Leave() {
	l := t.loop
	l.mu.Lock()
	defer l.mu.Unlock()

	if t.runner != nil {
		l.detach(t.runner)
	}
}
