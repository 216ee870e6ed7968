package raftgroup

// FailSync reports seglog.ErrSync from a write in the replica's directory that did not go through
// its log. It forces a log write, which fails and ends the process. It must be called on the loop
// goroutine.
func (l *Loop[S]) FailSync(err error) {
	l.core.log.Segments().Fail(err)
	l.writer.Roll()
}
