//go:build !linux

package brokerproc

import (
	"errors"
	"net"
)

// owner is implemented only on Linux.
func owner(net.Conn, []int) (int, error) {
	return 0, errors.New("finding the owner of a connection requires Linux")
}
