package sharemembers

import (
	"encoding/binary"
	"errors"
	"time"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
)

// op is the type of a message. The numbers never change.
type op uint8

const (
	// opReserve starts or renews a lease, and gets one of the last three as its reply.
	opReserve op = iota
	opRelease
	opIdle
	opBusy
	opRejected
)

const messageBytes = 4 + 4 + 1 + 16 + 8 + 4

var errMalformed = errors.New("malformed message about a share group's member")

type message struct {
	leadercall.Route
	op     op
	member key
	// serial numbers the reservations of a node, so that it can ignore the replies to earlier ones.
	serial uint64
	// pause is that of Reservation.End, in a release.
	pause time.Duration
}

func (m message) encode() []byte {
	b := m.Route.AppendTo(make([]byte, 0, messageBytes))
	b = append(b, byte(m.op))
	b = append(b, m.member[:]...)
	b = binary.BigEndian.AppendUint64(b, m.serial)
	return binary.BigEndian.AppendUint32(b, uint32(m.pause.Milliseconds()))
}

func parseMessage(b []byte) (message, error) {
	r := fields.NewReader(b)
	m := message{
		Route:  leadercall.ReadRoute(r),
		op:     op(r.Enum(0, int(opRejected))),
		member: r.Uuid(),
		serial: r.Uint64(),
		pause:  time.Duration(r.Uint32()) * time.Millisecond,
	}
	if !r.Done() {
		return message{}, errMalformed
	}
	return m, nil
}
