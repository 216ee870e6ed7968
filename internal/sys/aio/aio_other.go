//go:build !linux || !(amd64 || arm64)

package aio

// WriteSynced does nothing on this system: the caller must write and sync.
func WriteSynced(int, []byte, int64) (done bool, err error) { return false, nil }
