package consumer

import "github.com/oncemq/oncemq/internal/consumergroup/store"

// tasksMax limits the unfinished tasks of one Groups. A later heartbeat starts the task that had no
// room. Regexes may use only half, so that slow ones delay no assignment.
const tasksMax = 128

// Task is work that would delay other groups: resolving a regex, or assigning a large group.
type Task interface {
	// Step does some of the work and reports whether all is done. It does not touch Groups, so any
	// goroutine may call it.
	Step() (done bool)

	finish(now store.Time)
}

// TakeTasks returns the tasks that were started since the last call. The caller must call Step
// until a task is done, and then Finish.
func (g *Groups) TakeTasks() []Task {
	tasks := g.tasks
	g.tasks = nil
	return tasks
}

// Finish applies the result of a task that is done.
func (g *Groups) Finish(now store.Time, t Task) {
	g.running--
	t.finish(now)
}

func (g *Groups) start(t Task) {
	g.running++
	g.tasks = append(g.tasks, t)
}
