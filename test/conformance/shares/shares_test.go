//go:build integration

package main

import "testing"

func TestResponsesAreAsInKafka(t *testing.T) { suite.Test(t) }
