# The HTTP face of a node, for tools: docs/http.md is the page for people. tests/e2e/test_openapi.py holds a running node
# against this document, and tests/api/http/test_openapi.py its routes and codes against the code.
openapi: 3.1.0
info:
  title: fastkv
  summary: A replicated, strongly consistent key-value store.
  description: >-
    Every node answers every request; a follower forwards writes to the leader. HEAD works wherever GET does. A parameter,
    a member or a condition that is not known is refused, never ignored.
  version: "1"
  license: {name: Apache License 2.0, identifier: Apache-2.0}
servers:
  - url: http://localhost:8081
tags:
  - {name: keys, description: Values and listings}
  - {name: cluster, description: Nodes, members and leaders}
  - {name: node, description: Health, metrics and the log of one node}
paths:
  /:
    get:
      tags: [node]
      operationId: root
      summary: Service, version, node, endpoints
      responses:
        "200":
          description: Which service, version and node this is, and its endpoints
          content:
            application/json:
              schema:
                type: object
                required: [service, version, node, cluster, endpoints]
                properties:
                  service: {const: fastkv}
                  version: {type: string}
                  node: {$ref: "#/components/schemas/NodeId"}
                  cluster: {type: string}
                  endpoints: {type: object, additionalProperties: {type: string}}
        "400": {$ref: "#/components/responses/BadRequest"}
  /kv/{key}:
    parameters:
      - $ref: "#/components/parameters/Key"
    get:
      tags: [keys]
      operationId: get
      summary: Read a value
      parameters:
        - $ref: "#/components/parameters/Consistency"
        - $ref: "#/components/parameters/PastRevision"
        - name: after
          in: query
          description: Wait until the key has changed behind this revision
          schema: {$ref: "#/components/schemas/Revision"}
        - name: wait
          in: query
          description: With after, for how many seconds to wait; then the answer is what there is
          schema: {type: number, minimum: 0, maximum: 600, default: 30}
        - name: If-Match
          in: header
          description: ETags, or *; 412 where none of them is the key's
          schema: {$ref: "#/components/schemas/ETagCondition"}
        - name: If-None-Match
          in: header
          description: ETags, or *; 304 where one of them is the key's
          schema: {$ref: "#/components/schemas/ETagCondition"}
      responses:
        "200":
          description: The value; its bytes where the client accepts application/octet-stream and not JSON
          headers:
            ETag: {$ref: "#/components/headers/ETag"}
            X-Fastkv-Version: {$ref: "#/components/headers/Version"}
            X-Fastkv-Applied-Index: {$ref: "#/components/headers/AppliedIndex"}
            X-Fastkv-Age-Ms: {$ref: "#/components/headers/AgeMs"}
          content:
            application/json:
              schema: {$ref: "#/components/schemas/ReadItem"}
            application/octet-stream: {}
        "304":
          description: The client's copy is the current one
          headers:
            ETag: {$ref: "#/components/headers/ETag"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "404": {$ref: "#/components/responses/KeyNotFound"}
        "410": {$ref: "#/components/responses/Compacted"}
        "412": {$ref: "#/components/responses/PreconditionFailed"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "429": {$ref: "#/components/responses/Overloaded"}
        "503": {$ref: "#/components/responses/Unavailable"}
    put:
      tags: [keys]
      operationId: put
      summary: Store a value
      parameters:
        - $ref: "#/components/parameters/IfRevision"
        - $ref: "#/components/parameters/IdempotencyKey"
        - $ref: "#/components/parameters/Prev"
        - $ref: "#/components/parameters/Ttl"
        - $ref: "#/components/parameters/Lease"
      requestBody: {$ref: "#/components/requestBodies/Value"}
      responses:
        "200":
          description: The key had a value, which is replaced
          headers:
            ETag: {$ref: "#/components/headers/ETag"}
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Stored"}
        "201":
          description: The key is new
          headers:
            ETag: {$ref: "#/components/headers/ETag"}
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Stored"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/CrossOrigin"}
        "404": {$ref: "#/components/responses/LeaseNotFound"}
        "410": {$ref: "#/components/responses/AnswerLost"}
        "412": {$ref: "#/components/responses/PreconditionFailed"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "415": {$ref: "#/components/responses/UnsupportedMediaType"}
        "422": {$ref: "#/components/responses/IdempotencyKeyReused"}
        "429": {$ref: "#/components/responses/Overloaded"}
        "501": {$ref: "#/components/responses/Unsupported"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
        "507": {$ref: "#/components/responses/NoSpace"}
    delete:
      tags: [keys]
      operationId: delete
      summary: Delete a key
      parameters:
        - $ref: "#/components/parameters/IfRevision"
        - $ref: "#/components/parameters/IdempotencyKey"
        - $ref: "#/components/parameters/Prev"
      responses:
        "200":
          description: The key was deleted
          content:
            application/json:
              schema:
                allOf:
                  - $ref: "#/components/schemas/Key"
                  - type: object
                    required: [message, revision]
                    properties:
                      message: {const: Key deleted successfully}
                      revision: {$ref: "#/components/schemas/Revision"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/CrossOrigin"}
        "404": {$ref: "#/components/responses/KeyNotFound"}
        "410": {$ref: "#/components/responses/AnswerLost"}
        "412": {$ref: "#/components/responses/PreconditionFailed"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "422": {$ref: "#/components/responses/IdempotencyKeyReused"}
        "429": {$ref: "#/components/responses/Overloaded"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
        "507": {$ref: "#/components/responses/NoSpace"}
    post:
      tags: [keys]
      operationId: incr
      summary: Add to a whole number that is stored as decimal text, or append to a value; one of incr and append
      parameters:
        - $ref: "#/components/parameters/IfRevision"
        - $ref: "#/components/parameters/IdempotencyKey"
        - name: incr
          in: query
          description: How much to add; a key that is not there counts as 0
          schema: {type: integer, minimum: -9223372036854775808, maximum: 9223372036854775807}
        - name: append
          in: query
          description: Append the body to the value; a key that is not there counts as empty
          schema: {type: boolean}
        - $ref: "#/components/parameters/Ttl"
        - $ref: "#/components/parameters/Lease"
      requestBody: {$ref: "#/components/requestBodies/Addition"}
      responses:
        "200":
          description: The sum, which is stored, or how many bytes the value has then
          headers:
            ETag: {$ref: "#/components/headers/ETag"}
          content:
            application/json:
              schema:
                allOf:
                  - $ref: "#/components/schemas/Key"
                  - type: object
                    required: [revision]
                    properties:
                      value: {type: string, pattern: "^-?[0-9]+$"}
                      value_bytes: {type: integer, minimum: 0}
                      revision: {$ref: "#/components/schemas/Revision"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/CrossOrigin"}
        "404": {$ref: "#/components/responses/LeaseNotFound"}
        "405":
          description: The query says neither how much to add nor to append
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        "409":
          description: Something else is stored, or the sum does not fit; nothing was changed
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        "412": {$ref: "#/components/responses/PreconditionFailed"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "422": {$ref: "#/components/responses/IdempotencyKeyReused"}
        "429": {$ref: "#/components/responses/Overloaded"}
        "501": {$ref: "#/components/responses/Unsupported"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
        "507": {$ref: "#/components/responses/NoSpace"}
  /kv:
    get:
      tags: [keys]
      operationId: scan
      summary: List keys, a page at a time or all as a stream of lines
      parameters:
        - {name: prefix, in: query, description: Keys that begin with it, schema: {type: string}}
        - {name: start, in: query, description: The first key, schema: {type: string}}
        - {name: end, in: query, description: The key before which to stop, schema: {type: string}}
        - name: limit
          in: query
          description: At most so many items on the page, or in the stream
          schema: {type: integer, minimum: 1, maximum: 4294967295}
        - {name: reverse, in: query, description: From the last key to the first, schema: {type: boolean}}
        - {name: keys_only, in: query, description: Items without values, schema: {type: boolean}}
        - {name: cursor, in: query, description: That of the page before, schema: {type: string}}
        - $ref: "#/components/parameters/Consistency"
        - $ref: "#/components/parameters/PastRevision"
      responses:
        "200":
          description: A page of one consistent view; with Accept application/x-ndjson all items, one a line
          content:
            application/json:
              schema:
                type: object
                required: [items, count, cursor, revision]
                properties:
                  items: {type: array, items: {$ref: "#/components/schemas/ListedItem"}}
                  count: {type: integer, minimum: 0}
                  cursor: {type: [string, "null"]}
                  revision: {$ref: "#/components/schemas/Revision"}
            application/x-ndjson: {}
        "400": {$ref: "#/components/responses/BadRequest"}
        "410":
          description: The view of the listing is gone, or the node does not keep the revision; "code" says which
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        "429": {$ref: "#/components/responses/Overloaded"}
        "503": {$ref: "#/components/responses/Unavailable"}
    delete:
      tags: [keys]
      operationId: delete_prefix
      summary: Delete every key that begins with a prefix
      parameters:
        - {name: prefix, in: query, required: true, description: Not empty, schema: {type: string, minLength: 1}}
        - $ref: "#/components/parameters/IdempotencyKey"
      responses:
        "200":
          description: They were deleted
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Deleted"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/CrossOrigin"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "422": {$ref: "#/components/responses/IdempotencyKeyReused"}
        "429": {$ref: "#/components/responses/Overloaded"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504":
          description: Some of them were deleted, and others may have been
          content:
            application/json:
              schema:
                allOf:
                  - $ref: "#/components/schemas/Error"
                  - $ref: "#/components/schemas/Deleted"
        "507": {$ref: "#/components/responses/NoSpace"}
  /lease:
    get:
      tags: [keys]
      operationId: leases
      summary: All leases
      responses:
        "200":
          description: With the time that they have left
          content:
            application/json:
              schema:
                type: object
                required: [leases]
                properties:
                  leases: {type: array, items: {$ref: "#/components/schemas/Lease"}}
        "400": {$ref: "#/components/responses/BadRequest"}
        "429": {$ref: "#/components/responses/Overloaded"}
        "503": {$ref: "#/components/responses/Unavailable"}
    post:
      tags: [keys]
      operationId: lease
      summary: Grant a lease, with which keys end
      parameters:
        - $ref: "#/components/parameters/IdempotencyKey"
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [ttl]
              additionalProperties: false
              properties:
                ttl: {type: number, exclusiveMinimum: 0, maximum: 3162240000, description: Seconds}
      responses:
        "201":
          description: It is granted
          content: {application/json: {schema: {$ref: "#/components/schemas/LeaseTime"}}}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/CrossOrigin"}
        "422": {$ref: "#/components/responses/IdempotencyKeyReused"}
        "429": {$ref: "#/components/responses/Overloaded"}
        "501": {$ref: "#/components/responses/Unsupported"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
        "507": {$ref: "#/components/responses/NoSpace"}
  /lease/{id}:
    parameters:
      - name: id
        in: path
        required: true
        schema: {type: integer, minimum: 1, maximum: 9223372036854775807}
    get:
      tags: [keys]
      operationId: lease_show
      summary: A lease and its keys
      responses:
        "200":
          description: What it has left, and which keys end with it
          content:
            application/json:
              schema:
                allOf:
                  - $ref: "#/components/schemas/Lease"
                  - type: object
                    required: [keys]
                    properties:
                      keys: {type: array, items: {$ref: "#/components/schemas/Key"}}
        "400": {$ref: "#/components/responses/BadRequest"}
        "404": {$ref: "#/components/responses/LeaseNotFound"}
        "429": {$ref: "#/components/responses/Overloaded"}
        "503": {$ref: "#/components/responses/Unavailable"}
    put:
      tags: [keys]
      operationId: lease_keep_alive
      summary: Let a lease's time begin anew
      parameters:
        - $ref: "#/components/parameters/IdempotencyKey"
      responses:
        "200":
          description: It has all its time again
          content: {application/json: {schema: {$ref: "#/components/schemas/LeaseTime"}}}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/CrossOrigin"}
        "404": {$ref: "#/components/responses/LeaseNotFound"}
        "422": {$ref: "#/components/responses/IdempotencyKeyReused"}
        "429": {$ref: "#/components/responses/Overloaded"}
        "501": {$ref: "#/components/responses/Unsupported"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
        "507": {$ref: "#/components/responses/NoSpace"}
    delete:
      tags: [keys]
      operationId: lease_revoke
      summary: End a lease, and delete its keys
      parameters:
        - $ref: "#/components/parameters/IdempotencyKey"
      responses:
        "200":
          description: It has ended, and its keys with it, at this revision
          content:
            application/json:
              schema:
                type: object
                required: [lease, revoked, revision]
                properties:
                  lease: {type: integer, minimum: 1}
                  revoked: {const: true}
                  revision: {$ref: "#/components/schemas/Revision"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/CrossOrigin"}
        "404": {$ref: "#/components/responses/LeaseNotFound"}
        "422": {$ref: "#/components/responses/IdempotencyKeyReused"}
        "429": {$ref: "#/components/responses/Overloaded"}
        "501": {$ref: "#/components/responses/Unsupported"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
        "507": {$ref: "#/components/responses/NoSpace"}
  /watch:
    get:
      tags: [keys]
      operationId: watch
      summary: Hear of changes as they happen
      parameters:
        - {name: prefix, in: query, description: Of keys that begin with it, schema: {type: string}}
        - {name: key, in: query, description: Of a single key; not with prefix, schema: {type: string, maxLength: 511}}
        - {name: start, in: query, description: Of keys from this one on, schema: {type: string}}
        - {name: end, in: query, description: Of keys before this one, schema: {type: string}}
        - name: from
          in: query
          description: Begin with this revision's changes; without it, now
          schema: {$ref: "#/components/schemas/Revision"}
        - {name: prev, in: query, description: Include the previous record in each change, schema: {type: boolean}}
        - {name: former, in: query, description: An alias of prev, schema: {type: boolean}}
        - {name: keys_only, in: query, description: Tell no values, schema: {type: boolean}}
        - name: Last-Event-ID
          in: header
          description: The id of the last event that was heard; the watch goes on behind it, whatever from says
          schema: {$ref: "#/components/schemas/Revision"}
      responses:
        "200":
          description: >-
            Server-sent events without an end; with Accept application/x-ndjson a JSON document a line. With Accept
            text/event-stream, a 429 or 503 arrives as an event called end, so that an EventSource reconnects
          content:
            text/event-stream: {}
            application/x-ndjson: {}
        "400": {$ref: "#/components/responses/BadRequest"}
        "410": {$ref: "#/components/responses/Compacted"}
        "429": {$ref: "#/components/responses/Overloaded"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /txn:
    post:
      tags: [keys]
      operationId: txn
      summary: Do all of it at one revision, or nothing
      parameters:
        - $ref: "#/components/parameters/IdempotencyKey"
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/Transaction"}
      responses:
        "200":
          description: Whether all that was required was so, and what came of each step that was done
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Outcome"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/CrossOrigin"}
        "404": {$ref: "#/components/responses/LeaseNotFound"}
        "409":
          description: A step would add to what is no number, or the sum does not fit; nothing was changed
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        "410": {$ref: "#/components/responses/AnswerLost"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "422": {$ref: "#/components/responses/IdempotencyKeyReused"}
        "429": {$ref: "#/components/responses/Overloaded"}
        "501": {$ref: "#/components/responses/Unsupported"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
        "507": {$ref: "#/components/responses/NoSpace"}
  /cluster/status:
    get:
      tags: [cluster]
      operationId: cluster_status
      summary: Every node, its role and its term
      responses:
        "200":
          description: As this node knows it
          content:
            application/json:
              schema:
                type: object
                required: [cluster_size, is_leader, local_node_id, protocol_version, nodes, timestamp]
                properties:
                  cluster_size: {type: integer, minimum: 0}
                  is_leader: {type: boolean}
                  local_node_id: {$ref: "#/components/schemas/NodeId"}
                  protocol_version: {type: integer, minimum: 1, description: What the cluster speaks}
                  nodes: {$ref: "#/components/schemas/Nodes"}
                  timestamp: {type: integer, description: Seconds since 1970}
        "400": {$ref: "#/components/responses/BadRequest"}
  /cluster/leader:
    get:
      tags: [cluster]
      operationId: cluster_leader
      summary: The leader
      responses:
        "200":
          description: The node that leads
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Node"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "503": {$ref: "#/components/responses/Unavailable"}
    post:
      tags: [cluster]
      operationId: transfer
      summary: Hand leadership over
      requestBody:
        description: To whom; without a body, or an empty text, to whoever can take it best
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              properties:
                to: {type: string}
      responses:
        "200":
          description: Another node leads
          content:
            application/json:
              schema:
                allOf:
                  - $ref: "#/components/schemas/Members"
                  - type: object
                    required: [leader]
                    properties:
                      leader: {$ref: "#/components/schemas/NodeId"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/CrossOrigin"}
        "409": {$ref: "#/components/responses/ChangeRefused"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
  /cluster/access:
    get:
      tags: [cluster]
      operationId: access
      summary: Who may do what, without secrets
      responses:
        "200":
          description: Users, roles and tokens, by their names
          content:
            application/json:
              schema:
                type: object
                required: [users, roles, tokens]
                properties:
                  users: {type: object}
                  roles: {type: object}
                  tokens: {type: object}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/Denied"}
    post:
      tags: [cluster]
      operationId: access_change
      summary: Set or remove a user, a role or a token
      requestBody:
        required: true
        content:
          application/json:
            schema:
              anyOf:
                - type: object
                  required: [set, name]
                  additionalProperties: false
                  properties:
                    set: {type: string, enum: [user]}
                    name: {$ref: "#/components/schemas/Name"}
                    roles: {type: array, items: {$ref: "#/components/schemas/Name"}}
                    password: {type: string, description: Only its hash is kept}
                - type: object
                  required: [set, name]
                  additionalProperties: false
                  properties:
                    set: {type: string, enum: [role]}
                    name: {$ref: "#/components/schemas/Name"}
                    read: {type: array, items: {type: string}, description: "Keys, or with a star all that begin so"}
                    write: {type: array, items: {type: string}}
                    rights: {type: array, items: {type: string, enum: [status, log, backup, members, users]}}
                - type: object
                  required: [set, name, user, sha256]
                  additionalProperties: false
                  properties:
                    set: {type: string, enum: [token]}
                    name: {$ref: "#/components/schemas/Name"}
                    user: {$ref: "#/components/schemas/Name"}
                    sha256: {type: string, pattern: "^[0-9a-f]{64}$", description: Of the token's secret}
                    ends_ms: {type: integer, minimum: 0, description: "Milliseconds since 1970; 0: never"}
                    note: {type: string}
                - type: object
                  required: [remove, name]
                  additionalProperties: false
                  properties:
                    remove: {type: string, enum: [user, role, token]}
                    name: {$ref: "#/components/schemas/Name"}
      responses:
        "200": {description: Done, content: {application/json: {schema: {type: object}}}}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/Denied"}
        "409": {$ref: "#/components/responses/ChangeRefused"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
  /cluster/nodes:
    get:
      tags: [cluster]
      operationId: cluster_nodes
      summary: The nodes
      responses:
        "200":
          description: The nodes of /cluster/status alone
          content:
            application/json:
              schema:
                type: object
                required: [cluster_size, nodes]
                properties:
                  cluster_size: {type: integer, minimum: 0}
                  nodes: {$ref: "#/components/schemas/Nodes"}
        "400": {$ref: "#/components/responses/BadRequest"}
  /cluster/members:
    get:
      tags: [cluster]
      operationId: members
      summary: Who belongs to the cluster, and as what
      responses:
        "200": {$ref: "#/components/responses/Members"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "503": {$ref: "#/components/responses/Unavailable"}
    post:
      tags: [cluster]
      operationId: member_add
      summary: Add a member, which begins as a learner
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [id, raft]
              additionalProperties: false
              properties:
                id: {$ref: "#/components/schemas/NodeId"}
                raft: {$ref: "#/components/schemas/HostPort"}
                http: {$ref: "#/components/schemas/OptionalHostPort"}
                vote: {type: boolean, default: true, description: Whether it is to vote once it has caught up}
                replaces: {type: string, description: A voter that leaves when this one begins to vote}
      responses:
        "200": {$ref: "#/components/responses/Members"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/CrossOrigin"}
        "409": {$ref: "#/components/responses/ChangeRefused"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
  /cluster/members/{id}:
    parameters:
      - $ref: "#/components/parameters/MemberId"
    put:
      tags: [cluster]
      operationId: member_update
      summary: A member has moved to another address
      requestBody:
        required: true
        content:
          application/json:
            schema:
              description: One of the two, or both; empty stands for the address that it has
              anyOf:
                - type: object
                  required: [raft]
                  additionalProperties: false
                  properties:
                    raft: {$ref: "#/components/schemas/HostPort"}
                    http: {$ref: "#/components/schemas/OptionalHostPort"}
                - type: object
                  required: [http]
                  additionalProperties: false
                  properties:
                    raft: {$ref: "#/components/schemas/OptionalHostPort"}
                    http: {$ref: "#/components/schemas/HostPort"}
      responses:
        "200": {$ref: "#/components/responses/Members"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/CrossOrigin"}
        "409": {$ref: "#/components/responses/ChangeRefused"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
    delete:
      tags: [cluster]
      operationId: member_remove
      summary: Remove a member
      responses:
        "200": {$ref: "#/components/responses/Members"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/CrossOrigin"}
        "409": {$ref: "#/components/responses/ChangeRefused"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
  /cluster/members/{id}/promote:
    parameters:
      - $ref: "#/components/parameters/MemberId"
    post:
      tags: [cluster]
      operationId: member_promote
      summary: Let a learner vote
      responses:
        "200": {$ref: "#/components/responses/Members"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/CrossOrigin"}
        "409": {$ref: "#/components/responses/ChangeRefused"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
  /cluster/overview:
    get:
      tags: [cluster]
      operationId: cluster_overview
      summary: The whole cluster as this node knows it, for people
      responses:
        "200":
          description: What the console shows, with each member's latest report
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Overview"}
        "400": {$ref: "#/components/responses/BadRequest"}
  /console:
    get:
      tags: [node]
      operationId: console
      summary: A page for people
      responses:
        "200":
          description: The page; its files are below /console/
          content:
            text/html:
              schema: {type: string}
        "400": {$ref: "#/components/responses/BadRequest"}
        "404":
          description: console.enabled is false
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
  /cluster/log:
    get:
      tags: [node]
      operationId: log
      summary: Entries of this node's own log
      parameters:
        - name: first
          in: query
          description: The first index; 0 for the newest entries
          schema: {type: integer, minimum: 0, maximum: 18446744073709551615}
        - name: limit
          in: query
          description: At most so many entries
          schema: {type: integer, minimum: 1, maximum: 1000, default: 20}
      responses:
        "200":
          description: Entries, and how far the log goes
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Log"}
        "400": {$ref: "#/components/responses/BadRequest"}
  /health:
    get:
      tags: [node]
      operationId: health
      summary: Whether this node can serve, and how it is
      responses:
        "200":
          description: The node can serve
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Health"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "503": {$ref: "#/components/responses/CheckFailed"}
  /livez:
    get:
      tags: [node]
      operationId: livez
      summary: Whether the process works
      responses:
        "200":
          description: It works
          content:
            application/json:
              schema:
                type: object
                required: [status]
                properties:
                  status: {const: ok}
        "400": {$ref: "#/components/responses/BadRequest"}
  /readyz:
    get:
      tags: [node]
      operationId: readyz
      summary: Whether the node can serve requests
      responses:
        "200":
          description: The node can serve
          content:
            application/json:
              schema:
                type: object
                required: [status, checks]
                properties:
                  status: {const: ok}
                  checks: {$ref: "#/components/schemas/Checks"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "503": {$ref: "#/components/responses/CheckFailed"}
  /metrics:
    get:
      tags: [node]
      operationId: metrics
      summary: Metrics in Prometheus' text format
      responses:
        "200":
          description: docs/metrics.md says what each means
          content:
            text/plain:
              schema: {type: string}
        "400": {$ref: "#/components/responses/BadRequest"}
components:
  parameters:
    Key:
      name: key
      in: path
      required: true
      description: 1 to 511 bytes, any bytes, percent-encoded; "/" and ":" may stand as they are
      schema: {type: string, minLength: 1, maxLength: 511}
    MemberId:
      name: id
      in: path
      required: true
      schema: {$ref: "#/components/schemas/NodeId"}
    Consistency:
      name: consistency
      in: query
      description: How fresh the answer has to be
      schema: {enum: [linearizable, lease, stale], default: linearizable}
    PastRevision:
      name: revision
      in: query
      description: The revision of the cluster to look back to; only with linearizable reads
      schema: {$ref: "#/components/schemas/Revision"}
    IfRevision:
      name: if_revision
      in: query
      description: >-
        Only where the key's mod revision is this one; 0: where the key does not exist. If-Match: "N" and
        If-None-Match: * say the same, and at most one of the three may be given.
      schema: {type: integer, minimum: 0, maximum: 18446744073709551615}
    Prev:
      name: prev
      in: query
      description: Have the answer tell what was there before
      schema: {type: boolean, default: false}
    Ttl:
      name: ttl
      in: query
      description: After how many seconds the key ends; at most one of ttl and lease may be given
      schema: {type: number, exclusiveMinimum: 0, maximum: 3162240000}
    Lease:
      name: lease
      in: query
      description: The lease with which the key ends
      schema: {type: integer, minimum: 1, maximum: 9223372036854775807}
    IdempotencyKey:
      name: Idempotency-Key
      in: header
      description: A text that no other write uses; with it a write may be sent again, and is done once
      schema: {type: string, pattern: "^[!-~]{1,256}$"}
  requestBodies:
    Value:
      required: true
      description: >-
        The content type alone decides: JSON with exactly one member, or, for any other type but a form, the raw body as
        the value
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Given"}
        application/octet-stream:
          schema: {type: string, minLength: 1}
    Addition:
      description: What to append, read as the body of a PUT is
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Given"}
        application/octet-stream:
          schema: {type: string, minLength: 1}
  headers:
    ETag:
      description: The key's mod revision in quotes
      schema: {type: string, pattern: '^"[0-9]+"$'}
    Version:
      description: How often the key was written since it was created; with a raw value
      schema: {type: integer}
    AppliedIndex:
      description: "With consistency=stale: the last entry of the log that the node has applied"
      schema: {type: integer}
    AgeMs:
      description: "With consistency=stale: milliseconds since the node last heard from a leader"
      schema: {type: integer}
    RetryAfter:
      description: Seconds after which to try again
      schema: {type: integer}
  responses:
    BadRequest:
      description: A bad key, parameter, condition or body
      content: {application/json: {schema: {$ref: "#/components/schemas/BadRequest"}}}
    Denied:
      description: Whoever asks may not do that, or a page of another site asks for it; nothing was done
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    CrossOrigin:
      description: A browser says that a page of another site asks for this; nothing was done
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    KeyNotFound:
      description: There is no such key
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    LeaseNotFound:
      description: There is no such lease; nothing was changed
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    PreconditionFailed:
      description: The key is at another revision; nothing was changed
      content:
        application/json:
          schema:
            allOf:
              - $ref: "#/components/schemas/Error"
              - type: object
                required: [revision]
                properties:
                  revision: {$ref: "#/components/schemas/Revision"}
    AnswerLost:
      description: The write was done before, and what was there then is not kept
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    Compacted:
      description: The node does not keep what was at that revision; "revision" is the oldest one that it keeps
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    TooLarge:
      description: The key, the value, the body, or what is asked for at once is over its limit
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    UnsupportedMediaType:
      description: A content coding or charset that is not supported
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    IdempotencyKeyReused:
      description: That Idempotency-Key came with another write before; nothing was changed
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    ChangeRefused:
      description: Not possible now, and nothing has changed; the text says why
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    Overloaded:
      description: More work than may wait; nothing was done
      headers: {Retry-After: {$ref: "#/components/headers/RetryAfter"}}
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    Unsupported:
      description: Not every member of the cluster speaks the version of the protocol that this needs; nothing was done
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    Unavailable:
      description: No leader in time, no answer to a read in time, or a node that must not serve; nothing was done
      headers: {Retry-After: {$ref: "#/components/headers/RetryAfter"}}
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    OutcomeUnknown:
      description: The write may or may not have been done; read before trying again
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    NoSpace:
      description: The disk is full; nothing was written, reads go on
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    CheckFailed:
      description: A check fails; "failed" names it
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    Members:
      description: The members of the cluster
      content: {application/json: {schema: {$ref: "#/components/schemas/Members"}}}
  schemas:
    Given:
      description: A value in JSON
      oneOf:
        - type: object
          required: [value]
          additionalProperties: false
          properties:
            value: {type: string}
        - type: object
          required: [value_base64]
          additionalProperties: false
          properties:
            value_base64: {$ref: "#/components/schemas/Base64"}
    Error:
      type: object
      required: [error, code]
      properties:
        error: {type: string, description: For a person; it may change}
        code: {type: string, pattern: "^[A-Z_]+$", description: Stable; docs/failures.md lists them}
    BadRequest:
      allOf:
        - $ref: "#/components/schemas/Error"
        - type: object
          properties:
            code:
              enum:
                - INVALID_JSON
                - EMPTY_BODY
                - INVALID_KEY
                - VALUE_REQUIRED
                - INVALID_PARAMETER
                - INVALID_REQUEST
                - MALFORMED_REQUEST
                - INVALID_TTL
                - FUTURE_REVISION
                - WRITTEN_TWICE
    Revision: {type: integer, minimum: 0, maximum: 18446744073709551615}
    Base64:
      type: string
      contentEncoding: base64
      pattern: "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{3}=|[A-Za-z0-9+/]{2}==)?$"
    Name: {type: string, pattern: "^[A-Za-z0-9][A-Za-z0-9._@-]{0,63}$"}
    NodeId:
      type: string
      pattern: "^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$"
    HostPort:
      type: string
      description: host:port, or [address]:port
      pattern: "^([0-9]{0,63}[A-Za-z._-][A-Za-z0-9._-]{0,189}|\\[(([0-9a-fA-F]{1,4}:){7}[0-9a-fA-F]{1,4}|([0-9a-fA-F]{1,4}:){1,7}:|([0-9a-fA-F]{1,4}:){1,6}:[0-9a-fA-F]{1,4}|([0-9a-fA-F]{1,4}:){1,5}(:[0-9a-fA-F]{1,4}){1,2}|([0-9a-fA-F]{1,4}:){1,4}(:[0-9a-fA-F]{1,4}){1,3}|([0-9a-fA-F]{1,4}:){1,3}(:[0-9a-fA-F]{1,4}){1,4}|([0-9a-fA-F]{1,4}:){1,2}(:[0-9a-fA-F]{1,4}){1,5}|[0-9a-fA-F]{1,4}:(:[0-9a-fA-F]{1,4}){1,6}|:((:[0-9a-fA-F]{1,4}){1,7}|:))\\]):([1-9][0-9]{0,3}|[1-5][0-9]{4}|6[0-4][0-9]{3}|65[0-4][0-9]{2}|655[0-2][0-9]|6553[0-5])$"
    OptionalHostPort:
      description: As HostPort, or empty where it is not known
      anyOf:
        - $ref: "#/components/schemas/HostPort"
        - {type: string, maxLength: 0}
    ETagCondition:
      type: string
      pattern: '^(\*|"[0-9]{1,20}"(, "[0-9]{1,20}")*)$'
    Key:
      type: object
      description: key, or key_base64 where it is not UTF-8
      oneOf:
        - {required: [key]}
        - {required: [key_base64]}
      properties:
        key: {type: string}
        key_base64: {$ref: "#/components/schemas/Base64"}
    Value:
      type: object
      description: value, or value_base64 where it is not UTF-8
      oneOf:
        - {required: [value]}
        - {required: [value_base64]}
      properties:
        value: {type: string}
        value_base64: {$ref: "#/components/schemas/Base64"}
    Numbers:
      type: object
      required: [revision, version]
      properties:
        revision: {$ref: "#/components/schemas/Revision"}
        version: {type: integer, minimum: 1}
        ttl: {type: number, minimum: 0, description: The seconds after which the key ends}
        lease: {type: integer, minimum: 1, description: The lease with which it ends}
    ReadItem:
      allOf:
        - $ref: "#/components/schemas/Key"
        - $ref: "#/components/schemas/Value"
        - $ref: "#/components/schemas/Numbers"
        - type: object
          properties:
            applied_index: {type: integer, minimum: 0, description: With consistency=stale}
            age_ms: {type: integer, minimum: 0, description: With consistency=stale}
    ListedItem:
      allOf:
        - $ref: "#/components/schemas/Key"
        - $ref: "#/components/schemas/Numbers"
        - type: object
          description: value, or value_base64, unless keys_only was asked for
          properties:
            value: {type: string}
            value_base64: {$ref: "#/components/schemas/Base64"}
    LeaseTime:
      type: object
      required: [lease, ttl]
      properties:
        lease: {type: integer, minimum: 1}
        ttl: {type: number, minimum: 0, description: The seconds after which it ends}
    Lease:
      allOf:
        - $ref: "#/components/schemas/LeaseTime"
        - type: object
          required: [granted_ttl, key_count]
          properties:
            granted_ttl: {type: number, description: How long it lasts from each time it is kept alive}
            key_count: {type: integer, minimum: 0}
    Transaction:
      type: object
      description: What is required, what is done if all of it is so, and what if not
      additionalProperties: false
      properties:
        if: {type: array, items: {$ref: "#/components/schemas/Requirement"}}
        then: {type: array, items: {$ref: "#/components/schemas/Step"}}
        else: {type: array, items: {$ref: "#/components/schemas/Step"}}
    Requirement:
      description: Of a key, or of each key with a prefix, one of exists, value, revision, create_revision, version, lease
      allOf:
        - $ref: "#/components/schemas/KeyOrPrefix"
        - type: object
          properties:
            exists: {type: boolean}
            value: {type: string}
            value_base64: {$ref: "#/components/schemas/Base64"}
            revision: {$ref: "#/components/schemas/Revision"}
            create_revision: {$ref: "#/components/schemas/Revision"}
            version: {type: integer, minimum: 0}
            lease: {type: integer, minimum: 0}
            op: {enum: ["=", "!=", "<", ">"], default: "="}
    Step:
      type: object
      description: One of these; where only a key is needed, it may stand in the place of the object
      minProperties: 1
      maxProperties: 1
      additionalProperties: false
      properties:
        get: {$ref: "#/components/schemas/Key"}
        put:
          allOf:
            - $ref: "#/components/schemas/Key"
            - $ref: "#/components/schemas/Value"
            - $ref: "#/components/schemas/Ending"
            - type: object
              properties:
                prev: {type: boolean, description: Have the result tell what was there before}
        delete:
          allOf:
            - $ref: "#/components/schemas/KeyOrPrefix"
            - type: object
              properties:
                prev: {type: boolean, description: As for put; not with a prefix}
        incr:
          allOf:
            - $ref: "#/components/schemas/Key"
            - $ref: "#/components/schemas/Ending"
            - type: object
              properties:
                by: {type: integer, default: 1, minimum: -9223372036854775808, maximum: 9223372036854775807}
        append:
          allOf:
            - $ref: "#/components/schemas/Key"
            - $ref: "#/components/schemas/Value"
            - $ref: "#/components/schemas/Ending"
        scan:
          type: object
          properties:
            prefix: {type: string}
            start: {type: string}
            end: {type: string}
            limit: {type: integer, minimum: 1, maximum: 4294967295}
            reverse: {type: boolean}
            keys_only: {type: boolean}
        txn: {$ref: "#/components/schemas/Transaction"}
    KeyOrPrefix:
      type: object
      oneOf:
        - {required: [key]}
        - {required: [key_base64]}
        - {required: [prefix]}
        - {required: [prefix_base64]}
      properties:
        key: {type: string}
        key_base64: {$ref: "#/components/schemas/Base64"}
        prefix: {type: string}
        prefix_base64: {$ref: "#/components/schemas/Base64"}
    Ending:
      type: object
      description: When the key ends; at most one of the two
      properties:
        ttl:
          oneOf:
            - {type: number, exclusiveMinimum: 0, maximum: 3162240000, description: Seconds}
            - {type: string, description: A duration such as 30s or 5min}
        lease: {type: integer, minimum: 1, maximum: 9223372036854775807}
    Outcome:
      type: object
      required: [succeeded, revision, results]
      properties:
        succeeded: {type: boolean}
        revision: {$ref: "#/components/schemas/Revision"}
        results: {type: array, items: {type: object}}
    Deleted:
      type: object
      required: [deleted, revision]
      properties:
        deleted: {type: integer, minimum: 0}
        revision: {$ref: "#/components/schemas/Revision"}
        in_parts: {const: true, description: There were too many to delete them at one revision}
    Stored:
      allOf:
        - $ref: "#/components/schemas/Key"
        - $ref: "#/components/schemas/Value"
        - type: object
          required: [message, revision]
          properties:
            message: {const: Key-value pair stored successfully}
            revision: {$ref: "#/components/schemas/Revision"}
            prev: {$ref: "#/components/schemas/Former"}
    Former:
      description: What was there before; null for a new key
      oneOf:
        - type: "null"
        - allOf:
            - $ref: "#/components/schemas/Value"
            - $ref: "#/components/schemas/Numbers"
    Node:
      type: object
      required: [id, address, is_leader, state, term, release, protocol_version]
      additionalProperties: false
      properties:
        id: {$ref: "#/components/schemas/NodeId"}
        address: {type: string}
        is_leader: {type: boolean}
        state: {enum: [Leader, Follower, Candidate, Learner, Unknown]}
        term: {type: integer, minimum: 0}
        release: {type: [string, "null"], description: Null from a node not heard from, or of a release before 0.2}
        protocol_version: {type: [integer, "null"], minimum: 1, description: The newest that the node speaks}
    Nodes:
      type: object
      additionalProperties: {$ref: "#/components/schemas/Node"}
    Members:
      type: object
      required: [members]
      properties:
        members:
          type: array
          items:
            type: object
            required: [id, raft, http, role, promote, match, is_leader]
            additionalProperties: false
            properties:
              id: {$ref: "#/components/schemas/NodeId"}
              raft: {type: string}
              http: {type: string}
              role: {enum: [voter, learner, leaving]}
              promote: {type: boolean}
              match: {type: [integer, "null"]}
              is_leader: {type: boolean}
    Checks:
      type: object
      additionalProperties: {type: boolean}
    Health:
      type: object
      required:
        [status, checks, node, release, leader, term, commit_index, applied_index, state_hash, revision, keys, log_bytes]
      properties:
        status: {enum: [ok, unavailable]}
        checks: {$ref: "#/components/schemas/Checks"}
        node: {$ref: "#/components/schemas/NodeId"}
        release: {type: string}
        leader: {type: [string, "null"]}
        term: {type: integer, minimum: 0}
        commit_index: {type: integer, minimum: 0}
        applied_index: {type: integer, minimum: 0}
        state_hash: {type: string, pattern: "^[0-9a-f]{16}$"}
        revision: {$ref: "#/components/schemas/Revision"}
        keys: {type: integer, minimum: 0}
        log_bytes: {type: integer, minimum: 0}
        engine: {enum: [lmdb, postgres]}
        certificate_days_left: {type: number, description: "With TLS: until the first of its certificates ends."}
        problems: {type: array, items: {type: string}}
        snapshot:
          type: [object, "null"]
          properties:
            bytes: {type: integer, minimum: 0}
            total_bytes: {type: integer, minimum: 0}
    Overview:
      type: object
      required: [cluster, version, console_writes, health, now_ms, members, leaderships, bounds_ms, store_bytes]
      properties:
        cluster: {type: string}
        version: {type: string}
        console_writes: {type: boolean}
        health: {$ref: "#/components/schemas/Health"}
        now_ms: {$ref: "#/components/schemas/Moment"}
        members:
          type: array
          items:
            type: object
            required: [id, address, http, role, state, term, commit_index, applied_index, lag, load, round_trips_ms]
            properties:
              id: {$ref: "#/components/schemas/NodeId"}
              state: {type: string}
              term: {type: integer, minimum: 0}
              commit_index: {type: [integer, "null"], minimum: 0}
              applied_index: {type: [integer, "null"], minimum: 0}
              lag: {type: [integer, "null"], minimum: 0}
              load: {type: [object, "null"]}
              round_trips_ms: {type: object, additionalProperties: {type: number}}
        leaderships:
          type: array
          items:
            type: object
            required: [at_ms, leader, term]
            properties:
              at_ms: {$ref: "#/components/schemas/Moment"}
              leader: {type: [string, "null"]}
              term: {type: integer, minimum: 0}
              reason: {type: [string, "null"]}
        bounds_ms: {type: array, items: {type: number}}
        store_bytes: {type: integer, minimum: 0}
        disk_bytes: {type: integer, minimum: 0}
        disk_free_bytes: {type: integer, minimum: 0}
        proposals_pending: {type: integer, minimum: 0}
        connections: {type: object, additionalProperties: {type: integer}}
    Moment:
      type: integer
      description: Milliseconds since 1970, by the clock of the node that answers
    Log:
      type: object
      required: [node, term, first_index, last_index, durable_index, commit_index, applied_index, entries]
      properties:
        node: {$ref: "#/components/schemas/NodeId"}
        term: {type: integer, minimum: 0}
        first_index: {type: integer, minimum: 0}
        last_index: {type: integer, minimum: 0}
        durable_index: {type: integer, minimum: 0}
        commit_index: {type: integer, minimum: 0}
        applied_index: {type: integer, minimum: 0}
        entries:
          type: array
          items:
            type: object
            required: [index, term, kind, bytes]
            properties:
              index: {type: integer, minimum: 1}
              term: {type: integer, minimum: 0}
              kind: {type: string}
              bytes: {type: integer, minimum: 0}
              key: {type: string}
              key_base64: {$ref: "#/components/schemas/Base64"}
              value_bytes: {type: integer, minimum: 0}
              if_revision: {$ref: "#/components/schemas/Revision"}
