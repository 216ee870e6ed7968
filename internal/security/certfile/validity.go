package certfile

import (
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/keystore"
)

type certificates []*x509.Certificate

func checkValidity(cert *x509.Certificate, now time.Time) error {
	switch {
	case now.After(cert.NotAfter):
		return fmt.Errorf("%.200q expired at %s", cert.Subject, cert.NotAfter.Format(time.RFC3339))
	case now.Before(cert.NotBefore):
		return fmt.Errorf("%.200q is not valid before %s", cert.Subject, cert.NotBefore.Format(time.RFC3339))
	}
	return nil
}

func byExpiry(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }

func (all certificates) filter(keep func(*x509.Certificate) bool) certificates {
	return slices.DeleteFunc(slices.Clone(all), func(cert *x509.Certificate) bool { return !keep(cert) })
}

// check returns an error that names each certificate that is not valid.
func (all certificates) check(now time.Time) error {
	var errs []error
	for _, cert := range all {
		errs = append(errs, checkValidity(cert, now))
	}
	return errors.Join(errs...)
}

// best returns the certificate that expires last, among the valid ones if there are any.
func (all certificates) best(now time.Time) *x509.Certificate {
	if valid := all.filter(func(cert *x509.Certificate) bool { return checkValidity(cert, now) == nil }); len(valid) > 0 {
		all = valid
	}
	return slices.MaxFunc(all, byExpiry)
}

// path returns the certificates of a chain on which clients depend: the first, and the best version
// of each intermediate. Clients have their own copy of the root.
func (all certificates) path(now time.Time) certificates {
	path := certificates{all[0]}
	for {
		issuers := all.filter(func(cert *x509.Certificate) bool { return keystore.IssuedBy(path[len(path)-1], cert) })
		if len(issuers) == 0 {
			return path
		}
		next := issuers.best(now)
		if keystore.IssuedBy(next, next) || slices.Contains(path, next) {
			return path
		}
		path = append(path, next)
	}
}

// nextExpiry returns the CA of a bundle that is the next to expire without a renewed version. If no
// CA is valid, it returns the one that expires last.
func (all certificates) nextExpiry(now time.Time) *x509.Certificate {
	next := all.best(now)
	for _, ca := range all {
		renews := func(other *x509.Certificate) bool {
			return byExpiry(other, ca) > 0 && bytes.Equal(other.RawSubject, ca.RawSubject) &&
				bytes.Equal(other.RawSubjectPublicKeyInfo, ca.RawSubjectPublicKeyInfo)
		}
		if byExpiry(ca, next) < 0 && checkValidity(ca, now) == nil && !slices.ContainsFunc(all, renews) {
			next = ca
		}
	}
	return next
}
