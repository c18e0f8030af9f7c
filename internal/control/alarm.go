package control

import (
	"errors"
	"regexp"

	"github.com/drm-cluster/drm/lease"
)

// Alarms are the names of etcd's alarms.
var Alarms = []string{"NOSPACE", "CORRUPT"}

// alarmText matches the error of package lease about an alarm, up to the link that ends its advice. Holders store
// errors as text, so there is no type to look for.
var alarmText = regexp.MustCompile(`(` + lease.ErrAlarm.Error() + `: ([A-Z]+))(?:: .*?#drmetcdalarm)?`)

// Alarm returns the name of the alarm with which etcd rejects writes, or "" if none is known.
func (c *Client) Alarm() string {
	err := c.cfg.StoreError()
	if !errors.Is(err, lease.ErrAlarm) {
		return ""
	}
	if match := alarmText.FindStringSubmatch(err.Error()); match != nil {
		return match[2]
	}
	return ""
}

// AbridgeAlarm returns reason without the consequences and the advice of any alarm that it quotes. It is for lists that
// explain the alarm once.
func AbridgeAlarm(reason string) string {
	if reason == "" { // the usual case, which needs no allocation
		return ""
	}
	return alarmText.ReplaceAllString(reason, "$1")
}

// describeAlarm returns the beginning of a reason that is due to the named alarm.
func describeAlarm(name string) string { return lease.ErrAlarm.Error() + ": " + name }
