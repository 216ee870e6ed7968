package request

import "github.com/oncemq/oncemq/internal/server/errcode"

// ErrorMessage returns the error message for a failure of the node, a partition or the coordinator
// in a response with the given code; see errcode.Message. A cause that clients must not see is
// logged, rate-limited.
func (e *Env) ErrorMessage(code errcode.Code, err error) string {
	text, withheld := errcode.Message(code, err)
	if withheld {
		if suppressed, ok := e.StorageErrorLog.AllowKey(e.Now(), code); ok {
			e.Log.Warn("request failed", "code", code.Name(), "error", err, "suppressed", suppressed)
		}
	}
	return text
}
