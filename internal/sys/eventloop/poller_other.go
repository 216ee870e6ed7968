//go:build !linux

package eventloop

import "errors"

// systemPoller does not exist on this system, so sockets stay with the runtime's poller.
type systemPoller struct{}

func newSystemPoller() (*systemPoller, error) { return nil, errors.ErrUnsupported }

func (*systemPoller) add(int) error                      { return errors.ErrUnsupported }
func (*systemPoller) remove(int)                         {}
func (*systemPoller) close()                             {}
func (*systemPoller) collect(ready []event) []event      { return ready }
func (*systemPoller) poll(ready []event, _ bool) []event { return ready }
