//go:build !linux || !(amd64 || arm64)

package aio

import "github.com/oncemq/oncemq/internal/sys/eventloop"

// WriteSynced does nothing on this system: the caller must write and sync.
func WriteSynced(int, []byte, int64) (done bool, err error) { return false, nil }

// Submitter starts no write on this system.
type Submitter struct{}

// NewSubmitter returns a Submitter.
func NewSubmitter(*eventloop.Loop) *Submitter { return new(Submitter) }

// Start returns false.
func (*Submitter) Start(int, []byte, int64, func(done bool, err error)) bool { return false }

// Close does nothing.
func (*Submitter) Close() {}
