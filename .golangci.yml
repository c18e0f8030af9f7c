# golangci-lint 2.15.0; .ci/run runs it. "golangci-lint fmt" formats.
version: "2"

run:
  build-tags: [e2e]

linters:
  default: none
  enable:
    - depguard    # imports that violate the layers
    - errcheck    # unchecked errors
    - errorlint   # errors compared with == or formatted without %w
    - forbidigo   # an interface that uses the store, a feed with the wrong timeout, a new value in a context
    - funlen      # a function that doesn't fit on a screen
    - godot       # a comment that is not a sentence
    - govet       # wrong formats, copied locks, lost cancels
    - ineffassign # a value assigned and never read
    - misspell    # the common misspellings
    - nolintlint  # a nolint directive without a linter and a reason
    - revive      # exported names without a doc comment, and other style violations
    - staticcheck # bugs and needless code
    - unparam     # a parameter or result that is always the same
    - unused      # dead code
    - usetesting  # t.Context, t.TempDir and t.Setenv not used where they belong
  settings:
    misspell:
      ignore-rules: [mosquitto]
    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^(lease\.Store|cluster\.Store|control\.Store)\.(Commit|Read|List|Count|Follow|FollowRange|Silence)$|^cluster\.(Look|Watch|Retry)$
          msg: operations and reports belong to internal/control
        - pattern: ^context\.With(Timeout|Deadline)(Cause)?$|^resources\.WithTimeout$
          msg: kinds and sinks use limit.WithTimeout, which checks the lease and excludes waits for a turn
        - pattern: ^context\.WithValue$
          msg: pass a parameter or a field; docs/internals/architecture.md lists the exceptions
    funlen:
      lines: 70
      statements: -1
    nolintlint:
      require-explanation: true
      require-specific: true
    revive:
      rules:
        - name: blank-imports
        - name: context-as-argument
        - name: dot-imports
        - name: error-naming
        - name: error-return
        - name: error-strings
        - name: exported
          arguments: [disableStutteringCheck] # cluster.ClusterInfo is about the whole cluster
        - name: increment-decrement
        - name: indent-error-flow
        - name: package-comments
        - name: receiver-naming
        - name: redefines-builtin-id
        - name: superfluous-else
        - name: time-naming
        - name: unexported-return
        - name: unreachable-code
        - name: var-declaration
        - name: var-naming
    staticcheck:
      checks:
        - all
        - -QF* # matters of taste
        - -ST1000 # comments are revive's
        - -ST1020
        - -ST1021
        - -ST1022
    depguard:
      # A layer may import itself, the layers below it, and the external modules that its rule names. Tests may import
      # anything. A name that ends in $ excludes subpackages. TestLinks keeps the kinds out of package drm.
      rules:
        6-protocol:
          list-mode: strict
          files: ["${base-path}/{cluster,nearest,internal/base}/**", "!$test"]
          allow: [
            $gostd, &cluster github.com/drm-cluster/drm/cluster$, &base github.com/drm-cluster/drm/internal/base/,
            &xxhash github.com/cespare/xxhash/v2$, github.com/KimMachineGun/automemlimit/memlimit$, golang.org/x]
        5-store:
          list-mode: strict
          files: ["${base-path}/{events,lease,state}/**", "!$test"]
          allow: [
            $gostd, *cluster, *base, &lease github.com/drm-cluster/drm/lease$,
            *xxhash, go.etcd.io/etcd/api/v3, go.etcd.io/etcd/client, go.uber.org/zap$, golang.org/x/sys, google.golang.org/grpc]
        4-control:
          list-mode: strict
          files: ["${base-path}/internal/control/**", "!$test"]
          allow: [
            $gostd, *cluster, *base, *lease, &control github.com/drm-cluster/drm/internal/control,
            &events github.com/drm-cluster/drm/events$, &state github.com/drm-cluster/drm/state$, &nearest github.com/drm-cluster/drm/nearest$,
            github.com/netresearch/go-cron$]
        3-feeds:
          list-mode: strict
          files: ["${base-path}/{resources,sink,internal/feed}/**", "!$test"]
          allow: [
            $gostd, *cluster, *base, *lease, *events, *state, *nearest, *control, &feed github.com/drm-cluster/drm/internal/feed/,
            github.com/drm-cluster/drm/resources, github.com/drm-cluster/drm/sink$,
            code.dny.dev/ssrf$, github.com/expr-lang/expr, github.com/golang-jwt/jwt/v5$, github.com/gomodule/redigo/redis$,
            github.com/gorilla/websocket$, github.com/icholy/digest$, github.com/nats-io, golang.org/x]
        2-node:
          list-mode: strict
          files: ["${base-path}/{measure,internal/node}/**", "!$test"]
          allow: [
            $gostd, *cluster, *base, *lease, *events, *state, *control, *feed, github.com/drm-cluster/drm/resources,
            github.com/drm-cluster/drm/internal/node, github.com/prometheus,
            go.etcd.io/etcd/api/v3, go.etcd.io/etcd/client, go.uber.org/zap$, golang.org/x/sys, google.golang.org/grpc/grpclog$]
        1-library:
          list-mode: strict
          files: ["${base-path}/*.go", "${base-path}/{api,drmtest,examples,kinds,metrics}/**", "!$test"]
          allow: [$gostd, &drm github.com/drm-cluster/drm, github.com/prometheus, go.etcd.io/etcd/client/v3$, golang.org/x]
          deny: [
            &test {pkg: github.com/drm-cluster/drm/test, desc: it is for tests},
            &helpers {pkg: github.com/drm-cluster/drm/internal/testing, desc: it is for tests},
            {pkg: github.com/drm-cluster/drm/internal/cli, desc: it is for the command line}]
        1-cli:
          list-mode: strict
          files: ["${base-path}/{cmd,internal/cli}/**", "!$test"]
          allow: [
            $gostd, *drm, github.com/gorilla/websocket$, github.com/prometheus, github.com/spf13, github.com/standard-webhooks,
            go.etcd.io/etcd, go.uber.org/zap$, go.yaml.in/yaml/v3$, golang.org/x]
          deny: [*test, *helpers]
        no-layer: # a new folder needs a layer
          list-mode: strict
          files:
            - "${base-path}/*/**"
            - "!${base-path}/{api,cluster,cmd,drmtest,events,examples,kinds,lease,measure,metrics,nearest,resources,sink,state,test}/**"
            - "!${base-path}/internal/{base,cli,control,feed,node,testing}/**"
          allow: [$gostd]
        pure-plan: # no clock, randomness or I/O, so that the same view gives every node the same plan
          list-mode: strict
          files: ["${base-path}/cluster/plan*.go", "!$test"]
          allow: [cmp$, maps$, math$, slices$, sort$, github.com/cespare/xxhash/v2$]
  exclusions:
    generated: strict
    presets:
      - std-error-handling # Close, Flush and prints need no check
    rules:
      - linters: [errcheck] # a receive that only waits for a goroutine
        source: ^\s*<-
      - linters: [staticcheck] # its replacement, net/http, doesn't report which requests were not processed
        path: ^resources/post/
        text: golang.org/x/net/http2
      - linters: [forbidigo]
        text: belong to internal/control
        path-except: ^(cmd/|internal/node/server/|internal/cli/dev/|[^/]*$)
      - linters: [forbidigo]
        text: kinds and sinks use
        path-except: ^(resources|sink|internal/feed)/
      - linters: [forbidigo]
        path: ^(test|internal/testing)/|_test\.go
      - linters: [staticcheck] # deprecated names are still tested
        path: _test\.go
        text: "SA1019: \"?(github.com/drm-cluster/drm/|events|metrics|resources|state)"
      - linters: [unparam] # test helpers read better with explicit arguments
        path: _test\.go

formatters:
  enable:
    - gofumpt
    - goimports
  settings:
    goimports:
      local-prefixes:
        - github.com/drm-cluster/drm
    gofumpt:
      module-path: github.com/drm-cluster/drm

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
