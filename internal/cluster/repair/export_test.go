package repair

// These are for the tests of whole nodes, which are in package repair_test.
const (
	RereadInterval     = rereadInterval
	ScrubCheckInterval = scrubCheckInterval
	ScrubFileCost      = scrubFileCost
)
