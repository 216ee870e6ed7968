// Package machines tests the deb on three Debian virtual machines, each with its own kernel,
// systemd, clock and disks. It deploys a secured cluster with the manual's commands, and cuts the
// machines' power under load.
//
// QEMU emulates the machines in software, so the test waits for conditions and checks no times. The
// machines and the test share a network namespace without a route to the outside.
//
// `make soak-machines` runs the test, which needs root on Debian for amd64. CI does not run it.
package machines
