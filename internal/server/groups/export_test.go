package groups

// OrEmpty is exported for the tests in package groups_test.
var OrEmpty = orEmpty
