// Package eventloop runs the write path of a node without waking a goroutine for each step.
//
// Waking a goroutine on another thread costs more than the work that a small batch needs. So the
// sockets, the replicas and the WAL each have a Task, and one goroutine runs all tasks that are due,
// in a pass. A pass has phases: it reads, runs the turns of the replicas, writes once to each
// connection, and submits one write to the disk. Then the loop polls its file descriptors.
//
// # Runners
//
// A goroutine that runs tasks is a runner. Any runner may run any task, but a task runs on only one at
// a time. A lightly loaded node has one runner, which sleeps in the poller. When a pass takes long,
// further runners share its tasks, up to GOMAXPROCS. They end when nothing is left to do. The
// phases order the starts of the tasks, so with several runners a phase can begin before the last has ended.
//
// # Slow work
//
// A task that is about to wait, or to compute for long, calls Task.Leave. It keeps its goroutine, and
// a new runner takes over the other tasks. A watchdog does the same for a task that has not announced
// its wait, such as one that touches a page of a hung disk. Until that task returns, all
// tasks of its name leave when they begin. So each kind of task can delay the others by about 25 ms, but
// never stop them.
package eventloop
