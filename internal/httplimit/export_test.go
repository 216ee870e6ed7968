package httplimit

// The limits, for the tests that serve a node's handlers.
const (
	ConnectionsMin = connectionsMin
	EvictAfter     = evictAfter
	TurnoverMax    = turnoverMax
	HeaderLinesMax = headerLinesMax
	HeaderBytesMax = headerBytesMax
	IdleTimeout    = idleTimeout
	RequestTimeout = requestTimeout
)
