package wire

import (
	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// adminAPI is the framing of KeyAdmin. No version is flexible.
var adminAPI = api{
	name: "OnceMQAdmin", flexible: 1, bytesMax: shortBytesMax,
	request:   layout{text, fixed(4), blob},
	rejection: layout{errorCode, emptyText, emptyArray},
}

// adminMessage has the methods that the request and the response of KeyAdmin share.
type adminMessage struct{ version int16 }

// Key implements kmsg.Request and kmsg.Response.
func (*adminMessage) Key() int16 { return int16(KeyAdmin) }

// MaxVersion implements kmsg.Request and kmsg.Response.
func (*adminMessage) MaxVersion() int16 { return 0 }

// SetVersion implements kmsg.Request and kmsg.Response.
func (m *adminMessage) SetVersion(version int16) { m.version = version }

// GetVersion implements kmsg.Request and kmsg.Response.
func (m *adminMessage) GetVersion() int16 { return m.version }

// IsFlexible implements kmsg.Request and kmsg.Response.
func (*adminMessage) IsFlexible() bool { return false }

// AdminRequest is a request of KeyAdmin. Package adminapi defines its operations.
type AdminRequest struct {
	adminMessage
	Operation     string
	TimeoutMillis int32
	// Arguments aliases the body that it was decoded from.
	Arguments []byte
}

var _ kmsg.TimeoutRequest = (*AdminRequest)(nil)

// Timeout implements kmsg.TimeoutRequest.
func (r *AdminRequest) Timeout() int32 { return r.TimeoutMillis }

// SetTimeout implements kmsg.SetTimeoutRequest.
func (r *AdminRequest) SetTimeout(millis int32) { r.TimeoutMillis = millis }

// AppendTo implements kmsg.Request.
func (r *AdminRequest) AppendTo(dst []byte) []byte {
	return kbin.AppendBytes(kbin.AppendInt32(kbin.AppendString(dst, r.Operation), r.TimeoutMillis), r.Arguments)
}

// ReadFrom implements kmsg.Request.
func (r *AdminRequest) ReadFrom(src []byte) error {
	b := kbin.Reader{Src: src}
	r.Operation, r.TimeoutMillis, r.Arguments = b.String(), b.Int32(), b.Bytes()
	return b.Complete()
}

// ResponseKind implements kmsg.Request.
func (r *AdminRequest) ResponseKind() kmsg.Response {
	return &AdminResponse{adminMessage: r.adminMessage}
}

// AdminResponse is the response to an AdminRequest.
type AdminResponse struct {
	adminMessage
	ErrorCode    int16
	ErrorMessage string
	// Result is empty after an error. It aliases the body that it was decoded from.
	Result []byte
}

// AppendTo implements kmsg.Response.
func (r *AdminResponse) AppendTo(dst []byte) []byte {
	return kbin.AppendBytes(kbin.AppendString(kbin.AppendInt16(dst, r.ErrorCode), r.ErrorMessage), r.Result)
}

// ReadFrom implements kmsg.Response.
func (r *AdminResponse) ReadFrom(src []byte) error {
	b := kbin.Reader{Src: src}
	r.ErrorCode, r.ErrorMessage, r.Result = b.Int16(), b.String(), b.Bytes()
	return b.Complete()
}

// RequestKind implements kmsg.Response.
func (r *AdminResponse) RequestKind() kmsg.Request {
	return &AdminRequest{adminMessage: r.adminMessage}
}
