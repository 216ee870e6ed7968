//go:build !linux

package brokerproc

import (
	"errors"
	"net"
)

// owner is not known here: systems tell it in ways of their own.
func owner(net.Conn, []int) (int, error) {
	return 0, errors.New("which process has opened a connection is found out on Linux only")
}
