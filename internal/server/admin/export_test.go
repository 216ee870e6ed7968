package admin

// Exported for the tests in package admin_test.
const (
	InitialLeaderEpoch = initialLeaderEpoch
	ProducersMax       = producersMax
	UnlistAfter        = unlistAfter
)
