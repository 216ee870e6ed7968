package adminapi

// `oncemq verify` provokes sequence and epoch errors. A broker raises no alarm for those if the
// request has both this client ID and a topic with this prefix. Its responses stay the same.
const (
	VerifyClientID    = "oncemq-verify"
	VerifyTopicPrefix = "oncemq-verify-"
)
