# golangci-lint 2.16.0; .ci/run runs it. "golangci-lint fmt" formats.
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
        - pattern: ^(lease\.Store|cluster\.Store|control\.Store)\.(Commit|Read|List|Count|Follow|FollowRange|Silence)$|^cluster\.(TakeSnapshot|Watch|Retry)$
          msg: operations and reports belong to internal/control
        - pattern: ^context\.With(Timeout|Deadline)(Cause)?$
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
        7-engine:
          list-mode: strict
          files: ["${base-path}/{cluster,events,internal/base}/**", "!$test"]
          allow: [
            $gostd, &cluster github.com/drm-cluster/drm/cluster$, &base github.com/drm-cluster/drm/internal/base/,
            &xxhash github.com/cespare/xxhash/v2$, github.com/KimMachineGun/automemlimit/memlimit$, golang.org/x]
        6-stores:
          list-mode: strict
          files: ["${base-path}/{lease,internal/eventlog,internal/state,internal/specs}/**", "!$test"]
          allow: [
            $gostd, *cluster, *base, &lease github.com/drm-cluster/drm/lease$, &events github.com/drm-cluster/drm/events$,
            &specs github.com/drm-cluster/drm/internal/specs,
            *xxhash, go.etcd.io/etcd/api/v3, go.etcd.io/etcd/client, go.uber.org/zap$, golang.org/x/sys, google.golang.org/grpc]
        5-reports:
          list-mode: strict
          files: ["${base-path}/{metrics,internal/control}/**", "!$test"]
          allow: [
            $gostd, *cluster, *base, *lease, *events, *specs, &eventlog github.com/drm-cluster/drm/internal/eventlog$,
            &state github.com/drm-cluster/drm/internal/state$, &control github.com/drm-cluster/drm/internal/control,
            &metrics github.com/drm-cluster/drm/metrics, github.com/netresearch/go-cron$, github.com/prometheus]
        4-node:
          list-mode: strict
          files: ["${base-path}/internal/{node,benchmark}/**", "!$test"]
          allow: [
            $gostd, *cluster, *base, *lease, *events, *eventlog, *state, *control, *metrics, &node github.com/drm-cluster/drm/internal/node,
            github.com/prometheus, go.etcd.io/etcd/api/v3, go.etcd.io/etcd/client, go.uber.org/zap$, golang.org/x/sys, google.golang.org/grpc/grpclog$]
        3-kinds:
          list-mode: strict
          files: ["${base-path}/resources/*/**", "!$test"]
          allow: [
            $gostd, *cluster, *base, *lease, *events, *specs, *eventlog, *state, *control, *metrics, &kinds github.com/drm-cluster/drm/resources/,
            code.dny.dev/ssrf$, github.com/expr-lang/expr, github.com/golang-jwt/jwt/v5$, github.com/gomodule/redigo/redis$,
            github.com/gorilla/websocket$, github.com/icholy/digest$, github.com/klauspost/compress, github.com/nats-io, golang.org/x]
        2-assembly:
          list-mode: strict
          files: ["${base-path}/resources/*.go", "!$test"]
          allow: [$gostd, *cluster, *base, *lease, *events, *specs, *eventlog, *state, *control, *metrics, *kinds, *node]
        1-library:
          list-mode: strict
          files: ["${base-path}/*.go", "${base-path}/{drmtest,examples,kinds}/**", "!${base-path}/examples/{cloud,ledger}/**", "!$test"]
          allow: [$gostd, &drm github.com/drm-cluster/drm, github.com/prometheus, go.etcd.io/etcd/client/v3$, golang.org/x]
          deny: [
            &test {pkg: github.com/drm-cluster/drm/test, desc: it is for tests},
            &helpers {pkg: github.com/drm-cluster/drm/internal/testing, desc: it is for tests}]
        provider: # it stands in for another company's server
          list-mode: strict
          files: ["${base-path}/examples/cloud/**"]
          allow: [$gostd, github.com/gorilla/websocket$]
        ledger: # the example for PostgreSQL
          list-mode: strict
          files: ["${base-path}/examples/ledger/**"]
          allow: [$gostd, github.com/drm-cluster/drm$, github.com/jackc/pgx/v5]
        1-cli:
          list-mode: strict
          files: ["${base-path}/cmd/**", "!$test"]
          allow: [
            $gostd, *drm, github.com/gorilla/websocket$, github.com/prometheus, github.com/spf13, github.com/standard-webhooks,
            go.etcd.io/etcd, go.uber.org/zap$, go.yaml.in/yaml/v3$, golang.org/x]
          deny: [*test, *helpers]
        no-layer: # a new folder needs a layer
          list-mode: strict
          files:
            - "${base-path}/*/**"
            - "!${base-path}/{cluster,cmd,drmtest,events,examples,kinds,lease,metrics,resources,test}/**"
            - "!${base-path}/internal/{base,benchmark,control,eventlog,node,specs,state,testing}/**"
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
        path: ^resources/internal/httpclient/
        text: golang.org/x/net/http2
      - linters: [forbidigo]
        text: belong to internal/control
        path-except: ^(cmd/|internal/node/server/|[^/]*$)
      - linters: [forbidigo] # drm doctor examines etcd itself
        text: belong to internal/control
        path: ^cmd/drm/internal/diagnose/
      - linters: [forbidigo]
        text: kinds and sinks use
        path-except: ^resources/[^/]+/
      - linters: [forbidigo]
        path: ^(test|internal/testing)/|_test\.go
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
