package raftgroup

// FailSync reports seglog.ErrSync from a write in the replica's directory that did not go through
// its log. It forces a log write, which fails and ends the process. It must be called on the loop
// goroutine.
func (l *Loop[S]) FailSync(err error) {
	l.core.log.Segments().Fail(err)
	l.writer.Roll()
}

// FailCorrupt takes the replica offline for corruption that its state machine cannot do without,
// and reports it to the host. It must be called in a task of Post.
func (l *Loop[S]) FailCorrupt(err error) { l.check(err) }
