//go:build integration

package groups_test

import "testing"

func TestHundredThousandGroups(t *testing.T)     { testManyGroups(t, 100_000) }
func TestHundredThousandPartitions(t *testing.T) { testManyPartitions(t, 100_000) }
func TestThirtyLargeSubscriptions(t *testing.T)  { testLargeSubscriptions(t, 30) }
