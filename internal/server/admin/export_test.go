package admin

// Exported for the tests in package admin_test.
const (
	InitialLeaderEpoch = initialLeaderEpoch
	NewTopicsMax       = newTopicsMax
	OperationsMax      = operationsMax
	ProducersMax       = producersMax
	UnlistAfter        = unlistAfter
)
