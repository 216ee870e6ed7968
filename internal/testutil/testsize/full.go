//go:build integration

package testsize

const integration = true
