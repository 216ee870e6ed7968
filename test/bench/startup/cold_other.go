//go:build !linux

package main

import (
	"errors"
	"os"
)

// dropCache always fails on this system.
func dropCache(*os.File) error { return errors.New("--cold needs Linux") }
