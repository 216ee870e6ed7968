// Package javaclient tests the oncemq binary with Apache Kafka's Java client.
//
// Each test runs a single-file Java program from testdata against a broker process. The tests have
// the build tag integration, and need Java 17 or later and Maven.
package javaclient
