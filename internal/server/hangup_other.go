//go:build !linux

package server

import "golang.org/x/sys/unix"

// pollHangUp is the poll event for a peer that has closed its sending side.
const pollHangUp = unix.POLLHUP
