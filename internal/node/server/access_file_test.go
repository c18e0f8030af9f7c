package server

import (
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
)

// A comment never becomes a token, and quotes or invisible characters never become a part of one.
func TestAccessFileAsPeopleWriteIt(t *testing.T) {
	const token = "Zk3v9QpLm2Xc7Rt5"
	for _, c := range []struct{ line, token, problem string }{
		{"shop read " + token + " # the shop's", token, ""},
		{"shop read " + token + "\t#since-the-new-release", token, ""},
		{"shop read a#b'" + token, "a#b'" + token, ""},
		{"# the shop's\rshop read " + token + "\r# the end\r\n", token, ""},
		{"anonymous read # for the dashboard", "", ""},
		{"shop read #by-its-certificate", "", "a comment in place of a token"},
		{"shop read #{SHOP_DRM_TOKEN}#", "", "placeholder"},
		{`shop read "` + token + `"`, "", "its token is in quotes"},
		{"shop read '" + token + "',", "", "its token is in quotes"},
		{"shop read “" + token + "”", "", "its token is in quotes"},
		{`"shop" read`, "", "its name is in quotes"},
		{"shop read " + token + "\u200b", "", "invisible character U+200B"},
		{"shop read \u00ad" + token, "", "invisible character U+00AD"},
		{"shop read " + token + "\ufe0f", "", "invisible character U+FE0F"},
		{"anonymous\u2060 read", "", "its name contains the invisible character U+2060"},
	} {
		var log strings.Builder
		all, err := readAccessFile(replaceFile(t, filepath.Join(t.TempDir(), "access"), "#{a} first\n"+c.line), slog.New(slog.NewTextHandler(&log, nil)))
		said := log.String()
		if err != nil {
			said = err.Error()
		} else if len(all) != 1 || all[0].token != c.token {
			t.Errorf("%q gives the entries %v, want one with the token %q", c.line, all, c.token)
		}
		if !strings.Contains(said, c.problem) || c.problem == "" && said != "" || strings.Contains(said, token) {
			t.Errorf("%q: got %q, want %q without the token", c.line, said, c.problem)
		}
	}
}

func TestPlaceholdersAreRefused(t *testing.T) {
	for _, form := range []string{
		"${#}", "${#:-default}", "$#", "$$#", `"$#"`, "$env:#", "prod-${#}", "prod-$#", "{{#}}", "{{ .Values.# | quote }}", "${{ secrets.# }}",
		"<#>", "<your # here>", "<%= # %>", "%#%", "$(#)", "$(cat /run/#)", "`cat #`", "{#}", "%{#}", "%(#)s", "((#))", "[[#]]", "@#@", "__#__",
		"ENC[AES256_GCM,data:#]", "op://vault/#", "/run/secrets/#", "CHANGE_ME_#", "your-oncall-token-here", "$oncall_drm_token_1",
	} {
		token := strings.ReplaceAll(form, "#", "ONCALL_DRM_TOKEN")
		if _, err := parseAccessEntry(strings.Fields("oncall read " + token)); err == nil || !strings.Contains(err.Error(), "placeholder") {
			t.Errorf("%s: %v", token, err)
		}
	}
	for _, token := range []string{"QWxsIGhhaWwgdGh+/GhvbGRlci4=", "__xsIGhhaWwgdGh-_GhvbGRl__", "k9$Lm%2x<Q>v{7}@p&Zr%", "$2b$12$R9h/cIPz0gi.URNNX3kh2O"} {
		if _, err := parseAccessEntry([]string{"oncall", "read", token}); err != nil {
			t.Errorf("%s: %v", token, err)
		}
	}
}
