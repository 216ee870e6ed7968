package server

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// A login takes nothing from request.Budgets. Its memory is limited by these sizes and by the number
// of pending logins.
const (
	// loginFrameBytesMax limits a frame, and twice as much its decoded request.
	loginFrameBytesMax = 64 << 10
	// loginResponseBytes bounds a response other than ApiVersions, with the longest SCRAM nonce. It
	// is too small to need a reservation.
	loginResponseBytes = 3 << 10
)

// readLoginFrame reads the last size bytes of a frame of length bytes. Its buffer grows as they
// arrive.
func (c *connection) readLoginFrame(length, size int) ([]byte, error) {
	if length > loginFrameBytesMax {
		return nil, fmt.Errorf("frame length %d is above the limit of %d bytes", length, loginFrameBytesMax)
	}
	c.startRead(nil)
	defer c.endRead()
	var frame []byte
	for have := 0; have < size; have = len(frame) {
		more := min(size-have, max(3*have, readAhead))
		frame = slices.Grow(frame, more)[:have+more]
		if err := c.fill(frame[have:], true); err != nil {
			return nil, err
		}
	}
	return frame, nil
}

// readLoginBody reads the request whose head was just read, and returns its well-formed body.
func (c *connection) readLoginBody(size int) ([]byte, error) {
	p := c.prefix
	if a, ok := c.server.api(p.Key); !ok || a.handle == nil || p.Version < a.min || p.Version > a.max {
		return nil, fmt.Errorf("unexpected %s v%d", p.Key, p.Version)
	}
	frame, err := c.readLoginFrame(wire.PrefixSize+size, size)
	if err != nil {
		return nil, err
	}
	_, body, err := p.ParseHeader(frame)
	if err != nil {
		return nil, err
	}
	decoded, err := p.Measure(body)
	if err == nil && decoded.Bytes > 2*loginFrameBytesMax {
		err = fmt.Errorf("%w: %s v%d has %d bytes when decoded", wire.ErrTooLarge, p.Key, p.Version, decoded.Bytes)
	}
	return body, err
}

// readLoginRequest is readLoginBody that decodes into req.
func (c *connection) readLoginRequest(req kmsg.Request, size int) error {
	body, err := c.readLoginBody(size)
	if err != nil {
		return err
	}
	return c.prefix.Decode(req, body)
}

// respondToLogin sends the response to the last request.
func (c *connection) respondToLogin(resp kmsg.Response) error {
	call := c.newCall()
	defer call.Release()
	if err := call.Reply(loginResponseBytes, func() kmsg.Response { return resp }); err != nil {
		return err
	}
	return c.send(call.Out)
}

// serveEarlyApiVersions serves an ApiVersions request, whose head was just read, before the login.
func (c *connection) serveEarlyApiVersions(size int) (err error) {
	call := c.newCall()
	defer call.Release()
	var req kmsg.ApiVersionsRequest
	if a, _ := c.server.api(wire.KeyApiVersions); c.prefix.Version > a.max {
		if _, err = c.readLoginFrame(wire.PrefixSize+size, size); err == nil {
			err = unsupportedApiVersions(&call, a)
		}
	} else if err = c.readLoginRequest(&req, size); err == nil {
		err = c.server.apiVersions(&call, &req)
	}
	if err != nil {
		return err
	}
	return c.send(call.Out)
}

// saslConversation carries SASL messages in SaslAuthenticate requests. After SaslHandshake v0 they
// are raw: each is a frame without a header, and a failure can only close the connection.
type saslConversation struct {
	c   *connection
	raw bool
}

// Receive implements sasl.Conversation.
func (s *saslConversation) Receive() ([]byte, error) {
	c := s.c
	if s.raw {
		if err := c.fill(c.length[:], false); err != nil {
			return nil, err
		}
		length := int(min(binary.BigEndian.Uint32(c.length[:]), math.MaxInt32))
		return c.readLoginFrame(length, length)
	}
	size, err := c.readHead()
	if err != nil {
		return nil, err
	}
	if c.prefix.Key != wire.KeySaslAuthenticate {
		return nil, s.interrupt(size)
	}
	var req kmsg.SASLAuthenticateRequest
	err = c.readLoginRequest(&req, size)
	return req.SASLAuthBytes, err
}

// interrupt rejects a request in the middle of an exchange, with ILLEGAL_SASL_STATE if a small
// response can carry that. It returns the reason for closing the connection.
func (s *saslConversation) interrupt(size int) error {
	p := s.c.prefix
	if body, err := s.c.readLoginBody(size); err == nil {
		if n, ok := p.RejectionSize(body, ""); ok && n <= loginFrameBytesMax {
			frame := p.AppendRejection(p.BeginResponse(nil), body, int16(errcode.IllegalSaslState), "")
			wire.EndResponse(frame, 0)
			_ = s.c.send(frame) // the connection is closed anyway
		}
	}
	return fmt.Errorf("%s in place of SaslAuthenticate", p.Key)
}

// Send implements sasl.Conversation.
func (s *saslConversation) Send(challenge []byte) error { return s.succeed(challenge, 0) }

// succeed sends a message with the lifetime of the session, or 0 if it has not begun or never ends.
func (s *saslConversation) succeed(message []byte, lifetime time.Duration) error {
	if s.raw {
		return s.c.send(append(binary.BigEndian.AppendUint32(nil, uint32(len(message))), message...))
	}
	return s.c.respondToLogin(&kmsg.SASLAuthenticateResponse{SASLAuthBytes: message, SessionLifetimeMillis: lifetime.Milliseconds()})
}

func (s *saslConversation) fail(message string) error {
	if s.raw {
		return nil
	}
	return s.c.respondToLogin(&kmsg.SASLAuthenticateResponse{ErrorCode: int16(errcode.SaslAuthenticationFailed), ErrorMessage: &message})
}
