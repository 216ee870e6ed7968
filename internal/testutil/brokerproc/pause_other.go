//go:build !linux

package brokerproc

// AwaitStopped returns at once: the process may go on for a moment.
func AwaitStopped(int) error { return nil }
