# The variable `self` of the cases. Most fields come in pairs that differ in one respect.
schema:
  type: object
  properties:
    int: &int {type: integer}
    number: &number {type: number}
    text: &text {type: string, maxLength: 64}
    long: {type: string, maxLength: 256}
    port: &port {x-kubernetes-int-or-string: true}
    percent: *port
    missing: *text
    nothing: {type: string, maxLength: 8, nullable: true}
    namespace: *text
    a-b: *int
    a.b/c: *int
    a__b: *int
    ints: &ints {type: array, maxItems: 8, items: *int}
    none: *ints
    numbers: &numbers {type: array, maxItems: 8, items: *number}
    noNumbers: *numbers
    texts: {type: array, maxItems: 8, items: *text}
    nullables: {type: array, maxItems: 8, items: {type: integer, nullable: true}}
    mixed: {type: array, maxItems: 8, items: *port}
    labels: &labels {type: object, maxProperties: 8, additionalProperties: *text}
    noLabels: *labels
    nullableMap: {type: object, maxProperties: 8, additionalProperties: {type: integer, nullable: true}}
    times: {type: array, maxItems: 16, items: {type: string, format: date-time, maxLength: 64}}
    date: {type: string, format: date}
    datetime: {type: string, format: datetime, maxLength: 64}
    durations: {type: array, maxItems: 16, items: {type: string, format: duration, maxLength: 64}}
    bytes: {type: array, maxItems: 8, items: {type: string, format: byte, maxLength: 64}}
    urlBytes: {type: string, format: byte, maxLength: 64}
    sets:
      type: array
      maxItems: 8
      items: {type: array, maxItems: 8, x-kubernetes-list-type: set, items: *text}
    intSet: {type: array, maxItems: 8, x-kubernetes-list-type: set, items: *int}
    maps:
      type: array
      maxItems: 8
      items:
        type: array
        maxItems: 8
        x-kubernetes-list-type: map
        x-kubernetes-list-map-keys: [k]
        items: {type: object, required: [k], properties: {k: *text, v: *int}}
    escapedMaps:
      type: array
      maxItems: 8
      items:
        type: array
        maxItems: 8
        x-kubernetes-list-type: map
        x-kubernetes-list-map-keys: [name, namespace]
        items: {type: object, required: [name, namespace], properties: {name: *text, namespace: *text}}
    objects:
      type: array
      maxItems: 16
      items:
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          a: *int
          n: {type: integer, nullable: true}
          "1 x": *int
          __x__: *int
          any: {x-kubernetes-preserve-unknown-fields: true}
    embedded:
      type: array
      maxItems: 8
      items: {type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true}
value:
  int: 7
  number: 2
  text: héllo wörld
  long: aaaaaaaaaaaaaaaaaaaaaaaaaaaaaabbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbéééééééééééééééééééé
  port: 80
  percent: 50%
  nothing: null
  namespace: ns
  a-b: 1
  a.b/c: 2
  a__b: 3
  ints: [3, 1, 2]
  none: []
  numbers: [1, 2.5]
  noNumbers: []
  texts: [b, a, aaaaaaaaaaaaaaaaaaaaaaaaa]
  nullables: [1, null]
  mixed: [1, a]
  labels: {a-b: x, namespace: y}
  noLabels: {}
  nullableMap: {a: null}
  times:
    - "2024-02-29T23:59:59.123456789+05:30"
    - "2024-02-29T18:29:59.123456789Z"
    - "2024-02-29T18:29:59.123456788Z"
    - "2024-02-29T18:29:59,5Z"
    - "0000-01-01T00:00:00Z"
    - "2024-01-01T00:00:00.1234567891234-00:00"
    - "9999-12-31T23:59:59-23:59"
  date: "2024-02-29"
  datetime: "2024-02-29T00:00:00Z"
  durations: [1h30m, 1d, 2 weeks, PT1H30M, 1.5d, -1d, 0s, 0d, 1 hour 5 mins, 3x 2s, 1.000000001s, 300w]
  bytes: [YWJj, YQ==, "/+8=", YR==]
  urlBytes: "+/+/"
  sets: [[a, b], [b, a], [b, c], [], [a, b, c]]
  intSet: [1, 2]
  maps:
    - [{k: a, v: 1}, {k: b, v: 2}]
    - [{k: b, v: 2}, {k: a, v: 1}]
    - [{k: c, v: 3}, {k: a, v: 9}]
    - [{k: b, v: 2}, {k: a}]
    - []
  escapedMaps:
    - [{name: a, namespace: x}, {name: b, namespace: x}]
    - [{name: b, namespace: x}, {name: a, namespace: x}]
    - [{name: a, namespace: x}, {name: a, namespace: y}]
  objects:
    - {a: 1, unknown: {deep: [1]}}
    - {a: 1, unknown: {deep: [2]}}
    - {a: 1, other: 5}
    - {a: 1}
    - {a: 1, n: null}
    - {a: 1, n: 1}
    - {a: 1, "1 x": 1}
    - {a: 1, "1 x": 2}
    - {a: 1, any: [1]}
    - {a: 1, any: [true]}
    - {a: 1, __x__: 1}
    - {a: 1, __x__: 2}
    - {}
  embedded:
    - {apiVersion: v1, kind: A, metadata: {name: a, labels: {x: "1"}}, spec: {a: 1}}
    - {apiVersion: v1, kind: A, metadata: {name: a, labels: {x: "2"}}, spec: {a: 1}}
    - {apiVersion: v1, kind: A, metadata: {name: a, labels: {x: "1"}}, spec: {a: 2}}
    - {apiVersion: v1, kind: A, metadata: {name: a, labels: {x: "1"}}, spec: {a: 1}}
