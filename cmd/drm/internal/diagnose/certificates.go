package diagnose

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/certs"
	"github.com/drm-cluster/drm/internal/node"
)

// expiryWarningPeriod is how long before its expiry a certificate causes a warning, as in the alerts.
const expiryWarningPeriod = 14 * 24 * time.Hour

const (
	renewRemedy = "renew it and replace its files; no restart is needed"
	caRemedy    = "add its successor to the file, renew the certificates that it has issued, and then remove it from the file"
)

// certificateUses has the check, the description and the remedy for each use of certificates.
var certificateUses = map[string]struct{ check, name, remedy string }{
	certs.UseEtcdClient: {"certificate", "the etcd client certificate of", renewRemedy + ", unless the CA changes"},
	certs.UseEtcdCA:     {"certificate", "a CA for etcd of", "follow the runbook of DrmCertificateExpiring: etcd must restart before it accepts a new CA"},
	certs.UseEtcdServer: {"certificate", "the certificate that etcd presents to", "renew it on that member of etcd; nodes notice that within a minute; for a new CA, follow the runbook of DrmCertificateExpiring"},
	certs.UseListen:     {"port", "the certificate of", renewRemedy},
	certs.UseNodeCA:     {"certificate", "a CA for nodes of", caRemedy},
	certs.UseClientCA:   {"certificate", "a CA for API clients of", caRemedy},
	certs.UseSpec:       {"certificate", "a certificate in a spec on", renewRemedy},
}

// checkNodeCertificates checks the certificates in the nodes' conditions.
func (d *doctor) checkNodeCertificates(nodes []cluster.Node, conditions []node.Condition) {
	users := map[certs.Expiry][]string{}
	for i, c := range conditions {
		for _, e := range c.Certificates {
			if e.At = e.At.UTC(); !e.At.IsZero() && !slices.Contains(users[e], nodes[i].ID) {
				users[e] = append(users[e], nodes[i].ID)
			}
		}
	}
	d.checkExpiries(slices.Collect(maps.Keys(users)), func(e certs.Expiry) string { return "node " + strings.Join(users[e], ", ") })
}

// checkOwnCertificates checks the certificates of the command's connection to etcd.
func (d *doctor) checkOwnCertificates() {
	d.checkExpiries(d.store.Certificates(), func(certs.Expiry) string { return "this command" })
}

// checkExpiries records a finding for each certificate that expires soon, and for the first to expire of each use.
// userOf names who depends on a certificate.
func (d *doctor) checkExpiries(all []certs.Expiry, userOf func(certs.Expiry) string) {
	slices.SortFunc(all, func(a, b certs.Expiry) int {
		return cmp.Or(a.At.Compare(b.At), strings.Compare(a.Use+a.Source, b.Use+b.Source))
	})
	reported := map[string]bool{}
	for _, e := range all {
		state, verb := OK, "is valid until"
		if left := time.Until(e.At); left < 0 {
			state, verb = Critical, "expired on"
		} else if left < expiryWarningPeriod {
			state, verb = Warning, "expires on"
		} else if reported[e.Use] {
			continue
		}
		reported[e.Use] = true
		use, details := certificateUses[e.Use], ""
		if e.Source != "" {
			details = fmt.Sprintf(" (%s)", strings.TrimSuffix(e.Source+", "+e.Subject, ", "))
		}
		d.addFinding(cmp.Or(use.check, "certificate"), state, remedyIf(state, cmp.Or(use.remedy, renewRemedy)), "%s %s %s %s%s",
			cmp.Or(use.name, "a certificate of"), userOf(e), verb, e.At.UTC().Format("2006-01-02 15:04 MST"), details)
	}
}
