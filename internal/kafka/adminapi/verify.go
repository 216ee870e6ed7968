package adminapi

// `oncemq verify` provokes sequence and epoch errors. A broker raises no alarm for those if the
// request has both this client ID and a topic with this prefix. Its responses stay the same.
//
// The command also provokes a conflict of idempotency keys. A partition does not know client IDs, so
// the prefix alone keeps that out of the node's count. The partition's own counts include it.
const (
	VerifyClientID    = "oncemq-verify"
	VerifyTopicPrefix = "oncemq-verify-"
)
