// Package containers tests the image, the Compose file and the systemd unit under Docker, and the Helm
// chart on the control plane of Kubernetes. It needs root on Debian or Ubuntu.
//
// The tests start their own daemon, in namespaces without a route to the outside. They pull no
// image, and any port is free for them. `make soak-containers` runs them, and CI does not.
package containers
