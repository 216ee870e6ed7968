package coordinator

import "github.com/oncemq/oncemq/internal/consumergroup/consumer"

// workersMax limits the steps of tasks that run at once on a node.
const workersMax = 2

// startTasks runs the new tasks of the shard's groups, each on its own goroutine. consumer.Groups
// limits their number.
func (s *shard) startTasks() {
	for _, task := range s.groups.TakeTasks() {
		s.c.tasks.Go(func() { s.runTask(task) })
	}
}

// runTask waits for its turn before each step, so that a slow regex cannot hold up other tasks.
func (s *shard) runTask(task consumer.Task) {
	for done := false; !done; {
		select {
		case s.c.workers <- struct{}{}:
		case <-s.ctx.Done():
			return
		}
		done = task.Step()
		<-s.c.workers
	}
	select {
	case s.finished <- task:
	case <-s.ctx.Done():
	}
}
