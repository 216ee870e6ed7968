package recordclient

import (
	"math"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Session is the client's side of a fetch session (KIP-227). The zero value has none yet.
//
// A full fetch names all partitions, and asks the broker to remember them. If the broker agrees,
// the following fetches are incremental: a request names only the partitions whose offsets have
// changed, and a response only those with records, an error or other offsets.
type Session struct {
	id    int32
	epoch int32 // of the next request; 0 for a full fetch, which also ends the session with the ID
}

// Open reports whether the next fetch is incremental.
func (s *Session) Open() bool { return s.epoch > 0 }

// Restart makes the next fetch a full one.
func (s *Session) Restart() { s.epoch = 0 }

// Advance takes the outcome of a request. The session stays open only if the broker has certainly
// continued it.
func (s *Session) Advance(resp *kmsg.FetchResponse, err error) {
	switch {
	case err != nil || resp.ErrorCode != 0 || Throttled(resp):
		s.Restart()
	case resp.SessionID == 0: // the broker has no sessions, or no room for this one
		*s = Session{}
	case s.Open() && resp.SessionID != s.id:
		s.Restart()
	default:
		s.id = resp.SessionID
		s.epoch = s.epoch%math.MaxInt32 + 1
	}
}

// Throttled reports whether Kafka may have dropped the partitions of a response because of a quota.
// That is certain only for a full fetch.
func Throttled(resp *kmsg.FetchResponse) bool {
	return resp.ThrottleMillis > 0 && len(resp.Topics) == 0
}
