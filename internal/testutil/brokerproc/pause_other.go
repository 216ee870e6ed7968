//go:build !linux

package brokerproc

// AwaitStopped returns immediately, so the process may keep running briefly.
func AwaitStopped(int) error { return nil }
