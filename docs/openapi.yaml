# The OpenAPI description of the HTTP API; docs/http.md is the manual. tests/e2e/test_openapi.py checks a running
# node against this document, and tests/api/http/test_openapi.py checks its routes and error codes against the source.
openapi: 3.1.0
info:
  title: fastkv
  summary: A replicated, strongly consistent key-value store.
  description: >-
    Every node accepts every request; a follower forwards writes to the leader. Every GET route also supports HEAD.
    Unknown parameters, fields and conditions are rejected, never ignored. So are the empty parameters of a write.
  version: "1"
  license: {name: Apache License 2.0, identifier: Apache-2.0}
servers:
  - url: http://localhost:8081
tags:
  - {name: keys, description: "Keys, leases, watches and transactions"}
  - {name: cluster, description: "Nodes, members and leaders"}
  - {name: node, description: "Health, metrics and the log of one node"}
paths:
  /:
    get:
      tags: [node]
      operationId: root
      summary: Identify the service and list its endpoints
      responses:
        "200":
          description: The service name, version, node ID and endpoints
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
                  user: {type: string, description: The authenticated user; absent without authentication}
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
        - $ref: "#/components/parameters/Db"
        - $ref: "#/components/parameters/Redirect"
        - $ref: "#/components/parameters/Consistency"
        - $ref: "#/components/parameters/PastRevision"
        - name: after
          in: query
          description: Long poll until the key changes after this revision
          schema: {$ref: "#/components/schemas/Revision"}
        - name: wait
          in: query
          description: Timeout of the long poll in seconds, after which the current value is returned. Requires after
          schema: {type: number, minimum: 0, maximum: 600, default: 30}
        - name: If-Match
          in: header
          description: ETags, or *; 412 if none matches
          schema: {$ref: "#/components/schemas/ETagCondition"}
        - name: If-None-Match
          in: header
          description: ETags, or *; 304 if one matches
          schema: {$ref: "#/components/schemas/ETagCondition"}
      responses:
        "200":
          description: The value; raw bytes if the client accepts application/octet-stream and not JSON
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
          description: Not modified
          headers:
            ETag: {$ref: "#/components/headers/ETag"}
        "307": {$ref: "#/components/responses/Moved"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "404": {$ref: "#/components/responses/KeyNotFound"}
        "409": {$ref: "#/components/responses/WrongType"}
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
        - $ref: "#/components/parameters/Db"
        - $ref: "#/components/parameters/Redirect"
        - $ref: "#/components/parameters/IfRevision"
        - $ref: "#/components/parameters/IdempotencyKey"
        - $ref: "#/components/parameters/Prev"
        - $ref: "#/components/parameters/Ttl"
        - $ref: "#/components/parameters/Lease"
        - name: replace_type
          in: query
          description: Also replace a JSON document or a Redis collection; not with prev
          schema: {type: boolean}
      requestBody: {$ref: "#/components/requestBodies/Value"}
      responses:
        "200":
          description: The existing value was replaced
          headers:
            ETag: {$ref: "#/components/headers/ETag"}
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Stored"}
        "201":
          description: The key was created
          headers:
            ETag: {$ref: "#/components/headers/ETag"}
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Stored"}
        "307": {$ref: "#/components/responses/Moved"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/CrossOrigin"}
        "404": {$ref: "#/components/responses/LeaseNotFound"}
        "409": {$ref: "#/components/responses/WrongType"}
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
        - $ref: "#/components/parameters/Db"
        - $ref: "#/components/parameters/Redirect"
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
        "307": {$ref: "#/components/responses/Moved"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/CrossOrigin"}
        "404": {$ref: "#/components/responses/KeyNotFound"}
        "409": {$ref: "#/components/responses/WrongType"}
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
      summary: Increment an integer stored as decimal text, or append to a value. Requires either incr or append
      parameters:
        - $ref: "#/components/parameters/Db"
        - $ref: "#/components/parameters/Redirect"
        - $ref: "#/components/parameters/IfRevision"
        - $ref: "#/components/parameters/IdempotencyKey"
        - name: incr
          in: query
          description: The amount to add; a missing key counts as 0
          schema: {type: integer, minimum: -9223372036854775808, maximum: 9223372036854775807}
        - name: append
          in: query
          description: Append the body to the value; a missing key counts as empty
          schema: {type: boolean}
        - $ref: "#/components/parameters/Ttl"
        - $ref: "#/components/parameters/Lease"
      requestBody: {$ref: "#/components/requestBodies/Addition"}
      responses:
        "200":
          description: The new value after incr, or the new length in bytes after append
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
        "307": {$ref: "#/components/responses/Moved"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/CrossOrigin"}
        "404": {$ref: "#/components/responses/LeaseNotFound"}
        "405":
          description: The query does not have exactly one of incr and append
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        "409":
          description: The key is not a string, its value is not an integer, or the sum overflows; nothing was changed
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
      summary: Scan keys, with pagination or as an NDJSON stream
      parameters:
        - $ref: "#/components/parameters/Db"
        - $ref: "#/components/parameters/Redirect"
        - {name: prefix, in: query, description: Only keys with this prefix, schema: {type: string}}
        - {name: start, in: query, description: Start of the range (inclusive), schema: {type: string}}
        - {name: end, in: query, description: End of the range (exclusive), schema: {type: string}}
        - name: limit
          in: query
          description: The maximum number of items in the page or the stream
          schema: {type: integer, minimum: 1, maximum: 4294967295}
        - {name: reverse, in: query, description: Descending key order, schema: {type: boolean}}
        - {name: keys_only, in: query, description: Omit values, schema: {type: boolean}}
        - {name: cursor, in: query, description: The cursor from the previous page, schema: {type: string}}
        - name: all_shards
          in: query
          description: Scan without a view, so that each page has revision 0. A range that spans shards implies it
          schema: {type: boolean}
        - $ref: "#/components/parameters/Consistency"
        - $ref: "#/components/parameters/PastRevision"
      responses:
        "200":
          description: One page of a consistent view; with Accept application/x-ndjson, all items, one per line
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
        "307": {$ref: "#/components/responses/Moved"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "410":
          description: The cursor has expired, or the revision has been compacted; see "code"
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        "429": {$ref: "#/components/responses/Overloaded"}
        "501": {$ref: "#/components/responses/Unsupported"}
        "503": {$ref: "#/components/responses/Unavailable"}
    delete:
      tags: [keys]
      operationId: delete_prefix
      summary: Delete all keys with a prefix
      parameters:
        - $ref: "#/components/parameters/Db"
        - $ref: "#/components/parameters/Redirect"
        - {name: prefix, in: query, required: true, description: Must not be empty, schema: {type: string, minLength: 1}}
        - $ref: "#/components/parameters/IdempotencyKey"
      responses:
        "200":
          description: The keys were deleted
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Deleted"}
        "307": {$ref: "#/components/responses/Moved"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/CrossOrigin"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "422": {$ref: "#/components/responses/IdempotencyKeyReused"}
        "429": {$ref: "#/components/responses/Overloaded"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504":
          description: The request failed partway; some keys were or may have been deleted
          content:
            application/json:
              schema:
                allOf:
                  - $ref: "#/components/schemas/Error"
                  - $ref: "#/components/schemas/Deleted"
        "507": {$ref: "#/components/responses/NoSpace"}
  /groups/{key}:
    parameters:
      - $ref: "#/components/parameters/Key"
    get:
      tags: [keys]
      operationId: groups
      summary: List the consumer groups of a Redis stream
      parameters:
        - $ref: "#/components/parameters/Db"
        - $ref: "#/components/parameters/Redirect"
        - {name: limit, in: query, schema: {type: integer, minimum: 1, maximum: 100, default: 10}}
      responses:
        "200":
          description: Up to 100 groups, each with at most limit pending entries
          content:
            application/json:
              schema:
                type: object
                required: [count, groups]
                properties:
                  count: {type: integer, minimum: 0}
                  groups: {type: array, items: {type: object, required: [consumers, lag, pending, oldest_pending]}}
        "307": {$ref: "#/components/responses/Moved"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/Denied"}
        "404": {$ref: "#/components/responses/KeyNotFound"}
        "409": {$ref: "#/components/responses/WrongType"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /tree:
    get:
      tags: [keys]
      operationId: tree
      summary: List the folders and keys below a prefix, or count its keys
      parameters:
        - $ref: "#/components/parameters/Db"
        - {name: prefix, in: query, description: The folder, schema: {type: string}}
        - {name: numbered, in: query, description: Only keys with a digit after the prefix, schema: {type: boolean}}
        - {name: match, in: query, description: A Redis pattern for the whole key, schema: {type: string}}
        - {name: type, in: query, schema: {enum: [string, list, hash, set, zset, stream, json]}}
        - {name: start, in: query, description: The previous part's next, schema: {type: string}}
        - name: limit
          in: query
          description: The number of entries, which may be exceeded by up to 19
          schema: {type: integer, minimum: 1, maximum: 1000, default: 100}
        - {name: folders, in: query, description: List only the folders, schema: {type: boolean}}
        - {name: count, in: query, description: "Count the keys instead, and list limit of them", schema: {type: boolean}}
        - $ref: "#/components/parameters/NamedShard"
        - $ref: "#/components/parameters/Consistency"
      responses:
        "200":
          description: One part, which may be empty. Pass next as start for the following one
          content:
            application/json:
              schema:
                type: object
                properties:
                  entries:
                    type: array
                    items:
                      oneOf:
                        - {type: object, description: A key, required: [type, length, revision]}
                        - {type: object, description: A folder with its prefix, required: [numbered, count, more]}
                  count: {type: integer, minimum: 0}
                  sample: {type: array, items: {$ref: "#/components/schemas/Key"}}
                  next: {type: string}
                  next_base64: {$ref: "#/components/schemas/Base64"}
                  shard: {type: string, description: Present if other shards have keys too}
                  partial: {const: true, description: Present together with shard}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/Denied"}
        "404": {$ref: "#/components/responses/ShardNotFound"}
        "429": {$ref: "#/components/responses/Overloaded"}
        "503": {$ref: "#/components/responses/Unavailable"}
    delete:
      tags: [keys]
      operationId: tree_delete
      summary: Delete a part of the keys that have a prefix or match a pattern
      parameters:
        - $ref: "#/components/parameters/Db"
        - {name: prefix, in: query, description: Required unless there is match, schema: {type: string, minLength: 1}}
        - {name: numbered, in: query, description: Only keys with a digit after the prefix, schema: {type: boolean}}
        - {name: match, in: query, description: A Redis pattern for the whole key, schema: {type: string, minLength: 1}}
        - {name: type, in: query, schema: {enum: [string, list, hash, set, zset, stream, json]}}
        - {name: start, in: query, description: The previous part's next, schema: {type: string}}
        - $ref: "#/components/parameters/NamedShard"
      responses:
        "200":
          description: One part was deleted. Pass next as start for the following one
          content:
            application/json:
              schema:
                type: object
                required: [deleted]
                properties:
                  deleted: {type: integer, minimum: 0}
                  next: {type: string}
                  next_base64: {$ref: "#/components/schemas/Base64"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/Denied"}
        "404": {$ref: "#/components/responses/ShardNotFound"}
        "429": {$ref: "#/components/responses/Overloaded"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
  /elements/{key}:
    parameters:
      - $ref: "#/components/parameters/Key"
    post:
      tags: [keys]
      operationId: element_edit
      summary: Add, replace or remove one element of a Redis collection, or a JSON document
      parameters:
        - $ref: "#/components/parameters/Db"
        - $ref: "#/components/parameters/Redirect"
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [type]
              minProperties: 2
              additionalProperties: false
              properties:
                type: {enum: [list, hash, set, zset, stream, json]}
                remove: {type: object, description: An element as GET has listed it}
                add: {type: object, description: The new element}
                create: {type: boolean, description: Create the key with this element; it must not exist}
      responses:
        "200":
          description: The collection was changed
          content:
            application/json:
              schema:
                type: object
                required: [removed, added]
                properties:
                  removed: {type: boolean}
                  added: {type: boolean}
        "307": {$ref: "#/components/responses/Moved"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/Denied"}
        "404": {$ref: "#/components/responses/KeyNotFound"}
        "409": {$ref: "#/components/responses/WrongType"}
        "412":
          description: The element to remove has changed, or the one to add exists
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Error"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "501": {$ref: "#/components/responses/Unsupported"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
        "507": {$ref: "#/components/responses/NoSpace"}
    get:
      tags: [keys]
      operationId: elements
      summary: List the elements of a Redis collection, with pagination
      parameters:
        - $ref: "#/components/parameters/Db"
        - $ref: "#/components/parameters/Redirect"
        - name: limit
          in: query
          description: The maximum number of elements; approximate for a hash or a set
          schema: {type: integer, minimum: 1, maximum: 1000, default: 100}
        - name: start
          in: query
          description: The first index of a list or a sorted set, negative from the end; or the first ID of a stream
          schema: {type: string}
        - {name: reverse, in: query, description: List in descending order, schema: {type: boolean}}
        - {name: match, in: query, description: A Redis pattern for fields or members, schema: {type: string}}
        - {name: cursor, in: query, description: The cursor from the previous page, schema: {type: string}}
        - $ref: "#/components/parameters/Consistency"
      responses:
        "200":
          description: One page, and the length of the whole collection
          content:
            application/json:
              schema:
                allOf:
                  - $ref: "#/components/schemas/Key"
                  - type: object
                    required: [type, length, elements, cursor]
                    properties:
                      type: {$ref: "#/components/schemas/KeyType"}
                      length: {type: integer, minimum: 0}
                      elements: {type: array, items: {$ref: "#/components/schemas/Element"}}
                      cursor: {type: [string, "null"]}
        "307": {$ref: "#/components/responses/Moved"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/Denied"}
        "404": {$ref: "#/components/responses/KeyNotFound"}
        "409":
          description: The key is a string, or no longer has the type of the cursor
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        "413": {$ref: "#/components/responses/TooLarge"}
        "429": {$ref: "#/components/responses/Overloaded"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /lease:
    get:
      tags: [keys]
      operationId: leases
      summary: List leases
      responses:
        "200":
          description: The leases and their remaining TTLs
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
      summary: Grant a lease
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
          description: The lease was granted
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
      summary: Show a lease and its keys in one database
      parameters:
        - $ref: "#/components/parameters/Db"
      responses:
        "200":
          description: The remaining TTL and the attached keys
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
      summary: Keep a lease alive
      parameters:
        - $ref: "#/components/parameters/IdempotencyKey"
      responses:
        "200":
          description: The TTL was reset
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
      summary: Revoke a lease and delete its keys
      parameters:
        - $ref: "#/components/parameters/IdempotencyKey"
      responses:
        "200":
          description: The lease was revoked and its keys were deleted at this revision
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
      summary: Watch for changes
      parameters:
        - $ref: "#/components/parameters/Db"
        - $ref: "#/components/parameters/Redirect"
        - {name: prefix, in: query, description: Watch keys with this prefix, schema: {type: string}}
        - name: key
          in: query
          description: Watch a single key; excludes prefix
          schema: {type: string, minLength: 1, maxLength: 65000}
        - {name: start, in: query, description: Start of the range (inclusive), schema: {type: string}}
        - {name: end, in: query, description: End of the range (exclusive), schema: {type: string}}
        - name: from
          in: query
          description: The first revision to report; by default, only new changes
          schema: {$ref: "#/components/schemas/Revision"}
        - {name: prev, in: query, description: Include the previous record in each change, schema: {type: boolean}}
        - {name: keys_only, in: query, description: Omit values, schema: {type: boolean}}
        - name: Last-Event-ID
          in: header
          description: The id of the last event received; the watch resumes after it. Overrides from
          schema: {$ref: "#/components/schemas/Revision"}
      responses:
        "200":
          description: >-
            An endless stream of server-sent events, or NDJSON with Accept application/x-ndjson. With Accept
            text/event-stream, a 429 or 503 arrives as an event named "end", so that an EventSource reconnects
          content:
            text/event-stream: {}
            application/x-ndjson: {}
        "307": {$ref: "#/components/responses/Moved"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "410": {$ref: "#/components/responses/Compacted"}
        "429": {$ref: "#/components/responses/Overloaded"}
        "503": {$ref: "#/components/responses/Unavailable"}
  /txn:
    post:
      tags: [keys]
      operationId: txn
      summary: Execute a transaction atomically
      parameters:
        - $ref: "#/components/parameters/Db"
        - $ref: "#/components/parameters/Redirect"
        - $ref: "#/components/parameters/IdempotencyKey"
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/Transaction"}
      responses:
        "200":
          description: Whether all conditions held, and the result of each executed step
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Outcome"}
        "307": {$ref: "#/components/responses/Moved"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/CrossOrigin"}
        "404": {$ref: "#/components/responses/LeaseNotFound"}
        "409":
          description: A step found a key of the wrong type or a value that is not an integer, or overflowed; nothing was changed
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
      summary: Show the role and term of every node
      responses:
        "200":
          description: The cluster status as seen by this node
          content:
            application/json:
              schema:
                type: object
                required: [cluster_size, is_leader, local_node_id, protocol_version, nodes, timestamp]
                properties:
                  cluster_size: {type: integer, minimum: 0}
                  is_leader: {type: boolean}
                  local_node_id: {$ref: "#/components/schemas/NodeId"}
                  protocol_version: {type: integer, minimum: 1, description: The cluster's protocol version}
                  nodes: {$ref: "#/components/schemas/Nodes"}
                  timestamp: {type: integer, description: Unix time in seconds}
        "400": {$ref: "#/components/responses/BadRequest"}
  /cluster/leader:
    get:
      tags: [cluster]
      operationId: cluster_leader
      summary: Show the leader
      responses:
        "200":
          description: The current leader
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Node"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "503": {$ref: "#/components/responses/Unavailable"}
    post:
      tags: [cluster]
      operationId: transfer
      summary: Transfer leadership
      requestBody:
        description: The target node; if the body is absent or "to" is empty, the best candidate
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              properties:
                to: {type: string}
      responses:
        "200":
          description: Leadership was transferred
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
      summary: List users, roles and tokens, without secrets
      responses:
        "200":
          description: Users, roles and tokens by name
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
      summary: Set or remove a user, a role or a token, or add or remove a password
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
                    password: {type: string, description: Replaces all passwords. Only a hash is stored}
                - type: object
                  required: [add, name, password]
                  additionalProperties: false
                  properties:
                    add: {type: string, enum: [password]}
                    name: {$ref: "#/components/schemas/Name"}
                    password: {type: string, minLength: 1}
                - type: object
                  required: [remove, name, password]
                  additionalProperties: false
                  properties:
                    remove: {type: string, enum: [password]}
                    name: {$ref: "#/components/schemas/Name"}
                    password: {type: string, minLength: 1}
                - type: object
                  required: [set, name]
                  additionalProperties: false
                  properties:
                    set: {type: string, enum: [role]}
                    name: {$ref: "#/components/schemas/Name"}
                    read: {type: array, items: {$ref: "#/components/schemas/Grant"}}
                    write: {type: array, items: {$ref: "#/components/schemas/Grant"}}
                    rights: {type: array, items: {type: string, enum: [status, log, backup, members, users]}}
                    commands:
                      description: Rules for Redis commands, such as "+@all -@dangerous", or the list that GET returns.
                      oneOf: [{type: string}, {type: array, items: {type: string}}]
                - type: object
                  required: [set, name, user, sha256]
                  additionalProperties: false
                  properties:
                    set: {type: string, enum: [token]}
                    name: {$ref: "#/components/schemas/Name"}
                    user: {$ref: "#/components/schemas/Name"}
                    sha256: {type: string, pattern: "^[0-9a-f]{64}$", description: Hash of the token's secret}
                    ends_ms: {type: integer, minimum: 0, description: "Expiry as Unix time in ms; 0: never"}
                    note: {type: string}
                - type: object
                  required: [remove, name]
                  additionalProperties: false
                  properties:
                    remove: {type: string, enum: [user, role, token]}
                    name: {$ref: "#/components/schemas/Name"}
      responses:
        "200":
          description: Done
          content:
            application/json:
              schema:
                type: object
                properties:
                  unreached: {type: array, items: {type: string}, description: The shards that lack the change}
                  unreached_sites: {type: array, items: {type: string}, description: The sites that lack the change}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/Denied"}
        "409": {$ref: "#/components/responses/ChangeRefused"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
  /cluster/nodes:
    get:
      tags: [cluster]
      operationId: cluster_nodes
      summary: List nodes
      responses:
        "200":
          description: Only the nodes of /cluster/status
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
      summary: List members and their roles
      responses:
        "200": {$ref: "#/components/responses/Members"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "503": {$ref: "#/components/responses/Unavailable"}
    post:
      tags: [cluster]
      operationId: member_add
      summary: Add a member, initially as a learner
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
                vote: {type: boolean, default: true, description: Promote the member once it has caught up}
                replaces: {type: string, description: A member whose place the new one takes}
                site:
                  type: string
                  pattern: "^([A-Za-z0-9][A-Za-z0-9._-]{0,63})?$"
                  description: Only the active site's members vote. Required if there are several, unless `replaces` is set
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
      summary: Update a member's address
      requestBody:
        required: true
        content:
          application/json:
            schema:
              description: One or both addresses; an empty string keeps the current address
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
      summary: Promote a learner to voter
      responses:
        "200": {$ref: "#/components/responses/Members"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/CrossOrigin"}
        "409": {$ref: "#/components/responses/ChangeRefused"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
  /cluster/quotas:
    get:
      tags: [cluster]
      operationId: quotas
      summary: List live bytes, quotas and eviction policies
      parameters:
        - $ref: "#/components/parameters/Shard"
      responses:
        "200": {$ref: "#/components/responses/Quotas"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/Denied"}
        "404": {$ref: "#/components/responses/ShardNotFound"}
        "503": {$ref: "#/components/responses/Unavailable"}
    post:
      tags: [cluster]
      operationId: quota_set
      summary: Set the quota of the cluster, or the quota or eviction policy of a database
      parameters:
        - $ref: "#/components/parameters/NamedShard"
      requestBody:
        required: true
        content:
          application/json:
            schema:
              description: Without db, the cluster's quota is set. An omitted or null setting keeps its value
              anyOf:
                - type: object
                  required: [bytes]
                  additionalProperties: false
                  properties:
                    db: {type: [integer, "null"], minimum: 0, maximum: 254, description: Below limits.databases}
                    bytes: {$ref: "#/components/schemas/QuotaSize"}
                    policy: {type: "null"}
                - type: object
                  required: [db, policy]
                  additionalProperties: false
                  properties:
                    db: {type: integer, minimum: 0, maximum: 254, description: Below limits.databases}
                    bytes: {anyOf: [{$ref: "#/components/schemas/QuotaSize"}, {type: "null"}]}
                    policy: {$ref: "#/components/schemas/Policy"}
      responses:
        "200": {$ref: "#/components/responses/Quotas"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/Denied"}
        "404": {$ref: "#/components/responses/ShardNotFound"}
        "501": {$ref: "#/components/responses/Unsupported"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
        "507": {$ref: "#/components/responses/NoSpace"}
  /cluster/usage:
    get:
      tags: [cluster]
      operationId: usage
      summary: Measure the live bytes by prefix, and find the biggest keys
      parameters:
        - $ref: "#/components/parameters/Db"
        - {name: prefix, in: query, description: Measure only the keys with this prefix, schema: {type: string}}
        - {name: start, in: query, description: The first key, schema: {type: string}}
        - {name: end, in: query, description: The key after the last, schema: {type: string}}
        - {name: limit, in: query, schema: {type: integer, minimum: 1, maximum: 1000, default: 20}}
        - $ref: "#/components/parameters/Shard"
      responses:
        "200":
          description: One part. Pass next as start for the following one
          content:
            application/json:
              schema:
                type: object
                required: [prefixes, biggest]
                properties:
                  prefixes: {type: array, items: {type: object, required: [keys, bytes]}}
                  biggest: {type: array, items: {type: object, required: [type, length, bytes]}}
                  next: {type: string}
                  next_base64: {type: string}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/Denied"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "404": {$ref: "#/components/responses/ShardNotFound"}
  /cluster/hotkeys:
    get:
      tags: [cluster]
      operationId: hotkeys
      summary: Count the reads and writes of each key for some seconds
      parameters:
        - {name: seconds, in: query, schema: {type: integer, minimum: 1, maximum: 60, default: 2}}
        - {name: limit, in: query, schema: {type: integer, minimum: 1, maximum: 100, default: 20}}
        - $ref: "#/components/parameters/Shard"
      responses:
        "200":
          description: The keys with the highest rates
          content:
            application/json:
              schema:
                type: object
                required: [keys, missing]
                properties:
                  keys: {type: array, items: {type: object, required: [db, reads_per_s, writes_per_s]}}
                  missing: {type: array, items: {$ref: "#/components/schemas/NodeId"}}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/Denied"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "404": {$ref: "#/components/responses/ShardNotFound"}
  /cluster/slowlog:
    get:
      tags: [cluster]
      operationId: slowlog
      summary: List the slowest recent requests of all nodes and APIs
      parameters:
        - {name: limit, in: query, schema: {type: integer, minimum: 1, maximum: 1000, default: 20}}
        - $ref: "#/components/parameters/Shard"
      responses:
        "200":
          description: The slowest first
          content:
            application/json:
              schema:
                type: object
                required: [entries, count, missing]
                properties:
                  entries: {type: array, items: {type: object, required: [node, time, duration_us, api, words, address]}}
                  count: {type: integer, minimum: 0}
                  missing: {type: array, items: {$ref: "#/components/schemas/NodeId"}}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/Denied"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "404": {$ref: "#/components/responses/ShardNotFound"}
  /cluster/clients:
    get:
      tags: [cluster]
      operationId: clients
      summary: List the connections of all nodes and APIs
      parameters:
        - {name: limit, in: query, schema: {type: integer, minimum: 1, maximum: 1000, default: 20}}
        - $ref: "#/components/parameters/Shard"
      responses:
        "200":
          description: First those that buffer the most, then the most recently active
          content:
            application/json:
              schema:
                type: object
                required: [clients, count, missing]
                properties:
                  clients: {type: array, items: {type: object, required: [node, api, address, idle_s, buffered_bytes]}}
                  count: {type: integer, minimum: 0}
                  missing: {type: array, items: {$ref: "#/components/schemas/NodeId"}}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/Denied"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "404": {$ref: "#/components/responses/ShardNotFound"}
  /cluster/settings:
    get:
      tags: [cluster]
      operationId: settings
      summary: List the settings that can change without a restart
      parameters:
        - $ref: "#/components/parameters/Shard"
      responses:
        "200":
          description: The values by node
          content:
            application/json:
              schema:
                type: object
                required: [settings, missing]
                properties:
                  settings: {type: object, additionalProperties: {type: object}}
                  missing: {type: array, items: {$ref: "#/components/schemas/NodeId"}}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/Denied"}
        "404": {$ref: "#/components/responses/ShardNotFound"}
        "503": {$ref: "#/components/responses/Unavailable"}
    post:
      tags: [cluster]
      operationId: configure
      summary: Change settings on all reachable nodes, until they restart
      parameters:
        - $ref: "#/components/parameters/NamedShard"
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              description: Some of the settings that GET lists
              additionalProperties: {type: [integer, string]}
      responses:
        "200":
          description: The new values by node
          content:
            application/json:
              schema:
                type: object
                required: [settings, missing]
                properties:
                  settings: {type: object, additionalProperties: {type: object}}
                  missing: {type: array, items: {$ref: "#/components/schemas/NodeId"}}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/Denied"}
        "404": {$ref: "#/components/responses/ShardNotFound"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
  /defrag:
    post:
      tags: [node]
      operationId: defrag
      summary: Return the unused space of this node's store to its disk
      responses:
        "200":
          description: The size of the store's file before and after
          content:
            application/json:
              schema:
                type: object
                required: [node, bytes_before, bytes_after]
                properties:
                  node: {$ref: "#/components/schemas/NodeId"}
                  bytes_before: {type: integer, minimum: 0}
                  bytes_after: {type: integer, minimum: 0}
        "400": {$ref: "#/components/responses/BadRequest"}
        "403": {$ref: "#/components/responses/Denied"}
        "409":
          description: The copy failed; nothing was changed
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        "503": {$ref: "#/components/responses/Unavailable"}
        "507":
          description: The disk has no room for a copy of the live data; nothing was changed
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
  /cluster/overview:
    get:
      tags: [cluster]
      operationId: cluster_overview
      summary: Show a cluster overview, as seen by this node
      parameters:
        - $ref: "#/components/parameters/Shard"
      responses:
        "200":
          description: The console's data, with each member's latest report
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Overview"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "404": {$ref: "#/components/responses/ShardNotFound"}
  /console:
    get:
      tags: [node]
      operationId: console
      summary: Open the web console
      responses:
        "200":
          description: The HTML page; its static files are under /console/
          content:
            text/html:
              schema: {type: string}
        "400": {$ref: "#/components/responses/BadRequest"}
        "404":
          description: console.enabled is false
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
  /console/session:
    get:
      tags: [node]
      operationId: console_session
      summary: Tell the console what the user may do (internal)
      responses:
        "200":
          description: The user, the readable prefixes and the shards
          content: {application/json: {schema: {type: object, required: [user, readable, shards]}}}
        "400": {$ref: "#/components/responses/BadRequest"}
        "404":
          description: console.enabled is false
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
  /console/command:
    get:
      tags: [node]
      operationId: console_commands
      summary: List the usage of the Redis commands for the console (internal)
      responses:
        "200":
          description: The usage and the summary of each command
          content: {application/json: {schema: {type: object, required: [commands]}}}
        "400": {$ref: "#/components/responses/BadRequest"}
        "404":
          description: console.enabled is false
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    post:
      tags: [node]
      operationId: console_command
      summary: Run one Redis command for the console (internal)
      parameters:
        - $ref: "#/components/parameters/Db"
        - $ref: "#/components/parameters/Shard"
      requestBody:
        required: true
        content: {application/x-resp: {}}
      responses:
        "200":
          description: The reply in RESP2, which may be an error
          content: {application/x-resp: {}}
        "400": {$ref: "#/components/responses/BadRequest"}
        "404":
          description: console.enabled is false
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        "415":
          description: The body has another type
          content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
  /cluster/log:
    get:
      tags: [node]
      operationId: log
      summary: List entries of this node's log
      parameters:
        - name: first
          in: query
          description: The first index; 0 for the newest entries
          schema: {type: integer, minimum: 0, maximum: 18446744073709551615}
        - name: limit
          in: query
          description: The maximum number of entries
          schema: {type: integer, minimum: 1, maximum: 1000, default: 20}
      responses:
        "200":
          description: The entries and the log's indexes
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Log"}
        "400": {$ref: "#/components/responses/BadRequest"}
  /health:
    get:
      tags: [node]
      operationId: health
      summary: Show this node's health report
      responses:
        "200":
          description: The node can serve requests
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Health"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "503": {$ref: "#/components/responses/CheckFailed"}
  /livez:
    get:
      tags: [node]
      operationId: livez
      summary: Liveness probe
      responses:
        "200":
          description: The process is alive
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
      summary: Readiness probe
      responses:
        "200":
          description: The node can serve requests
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
      summary: Export metrics in the Prometheus text format
      responses:
        "200":
          description: The metrics, which docs/metrics.md describes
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
      description: 1 to 65,000 arbitrary bytes, percent-encoded; "/" and ":" need no encoding
      schema: {type: string, minLength: 1, maxLength: 65000}
    Db:
      name: db
      in: query
      description: The database; must be below limits.databases (16 by default)
      schema: {type: integer, minimum: 0, maximum: 254, default: 0}
    Redirect:
      name: X-Fastkv-Redirect
      in: header
      description: Respond with 307 if the key belongs to another shard, instead of forwarding the request
      schema: {type: string, enum: ["true", "false"], default: "false"}
    Shard:
      name: shard
      in: query
      description: Execute the request on this shard, instead of that of the node
      schema: {type: string, minLength: 1}
    NamedShard:
      name: shard
      in: query
      description: The shard to cover. Required if there are several
      schema: {type: string, minLength: 1}
    MemberId:
      name: id
      in: path
      required: true
      schema: {$ref: "#/components/schemas/NodeId"}
    Consistency:
      name: consistency
      in: query
      description: The consistency level of the read
      schema: {enum: [linearizable, lease, stale], default: linearizable}
    PastRevision:
      name: revision
      in: query
      description: Read at this past revision; requires linearizable consistency
      schema: {$ref: "#/components/schemas/Revision"}
    IfRevision:
      name: if_revision
      in: query
      description: >-
        Write only if the key's mod revision equals this value; 0 requires that the key does not exist. If-Match: "N"
        and If-None-Match: * are equivalent. At most one of the three is allowed.
      schema: {type: integer, minimum: 0, maximum: 18446744073709551615}
    Prev:
      name: prev
      in: query
      description: Return the previous value
      schema: {type: boolean, default: false}
    Ttl:
      name: ttl
      in: query
      description: Seconds until the key expires; cannot be combined with lease
      schema: {type: number, exclusiveMinimum: 0, maximum: 3162240000}
    Lease:
      name: lease
      in: query
      description: The lease to attach the key to
      schema: {type: integer, minimum: 1, maximum: 9223372036854775807}
    IdempotencyKey:
      name: Idempotency-Key
      in: header
      description: A unique string for this write; retries with the same string within an hour are applied once
      schema: {type: string, pattern: "^[!-~]{1,256}$"}
  requestBodies:
    Value:
      required: true
      description: >-
        The content type determines the format: JSON with exactly one field or, for any other type except a multipart
        form, the raw value
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Given"}
        application/octet-stream:
          schema: {type: string, minLength: 1}
    Addition:
      description: The data to append, in the same format as the body of a PUT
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
      description: The number of writes since the key was created; sent with a raw value
      schema: {type: integer}
    AppliedIndex:
      description: "With consistency=stale: the index of the last log entry that the node has applied"
      schema: {type: integer}
    AgeMs:
      description: "With consistency=stale: milliseconds since the node's last contact with a leader"
      schema: {type: integer}
    RetryAfter:
      description: Seconds to wait before retrying
      schema: {type: integer}
  responses:
    ShardNotFound:
      description: No shard has this name
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    Moved:
      description: The key belongs to the shard in the Location header; nothing was done
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    BadRequest:
      description: Invalid key, parameter, condition or body
      content: {application/json: {schema: {$ref: "#/components/schemas/BadRequest"}}}
    Denied:
      description: Permission denied, or a cross-origin request; nothing was done
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    CrossOrigin:
      description: A cross-origin request from a browser was rejected; nothing was done
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    WrongType:
      description: The request reads or writes a string, but the key is not a string; nothing was changed
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    KeyNotFound:
      description: Key not found
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    LeaseNotFound:
      description: Lease not found; nothing was changed
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    PreconditionFailed:
      description: The key's revision does not match the condition; nothing was changed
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
      description: The write was already applied, and its result is no longer available
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    Compacted:
      description: The revision has been compacted; "revision" is the oldest available one
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    TooLarge:
      description: The key, the value, the body or the size of the operation exceeds its limit
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    UnsupportedMediaType:
      description: Unsupported content encoding, media type or charset
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    IdempotencyKeyReused:
      description: The Idempotency-Key was already used for a different write; nothing was changed
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    ChangeRefused:
      description: The change was rejected and nothing was changed; the message gives the reason
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    Overloaded:
      description: The node is overloaded or a limit was exceeded; nothing was done
      headers: {Retry-After: {$ref: "#/components/headers/RetryAfter"}}
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    Unsupported:
      description: Not all members support the protocol version that this request requires; nothing was done
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    Unavailable:
      description: There is no leader, a read timed out, or the node cannot serve requests; nothing was done
      headers: {Retry-After: {$ref: "#/components/headers/RetryAfter"}}
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    OutcomeUnknown:
      description: The write may or may not have been applied; read the key before retrying
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    NoSpace:
      description: A disk is full (NO_SPACE) or a quota is reached (QUOTA_EXCEEDED); nothing was written
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    CheckFailed:
      description: A health check failed; "failed" lists the failed checks
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    Members:
      description: The members of the cluster
      content: {application/json: {schema: {$ref: "#/components/schemas/Members"}}}
    Quotas:
      description: Live bytes, quotas and eviction policies
      content: {application/json: {schema: {$ref: "#/components/schemas/Quotas"}}}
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
        error: {type: string, description: Human-readable message; may change}
        code: {type: string, pattern: "^[A-Z_]+$", description: Stable; docs/failures.md lists them}
    Moved:
      description: The key belongs to the shard in the Location header; nothing was done
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    BadRequest:
      allOf:
        - $ref: "#/components/schemas/Error"
        - type: object
          properties:
            code:
              enum:
                - INVALID_JSON
                - CROSS_SLOT
                - EMPTY_BODY
                - INVALID_KEY
                - INVALID_DATABASE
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
      description: A HostPort, or empty if unknown
      anyOf:
        - $ref: "#/components/schemas/HostPort"
        - {type: string, maxLength: 0}
    ETagCondition:
      type: string
      pattern: '^(\*|"[0-9]{1,20}"(, "[0-9]{1,20}")*)$'
    Key:
      type: object
      description: key, or key_base64 if the key is not valid UTF-8
      oneOf:
        - {required: [key]}
        - {required: [key_base64]}
      properties:
        key: {type: string}
        key_base64: {$ref: "#/components/schemas/Base64"}
    Value:
      type: object
      description: >-
        value; or value_base64 if the value is not valid UTF-8, or exceeds 16 MiB and has control characters other than
        \b, \t, \n, \f and \r; and type if the key is not a string. A collection has no value
      anyOf:
        - {required: [value]}
        - {required: [value_base64]}
        - {required: [type]}
      properties:
        type: {$ref: "#/components/schemas/KeyType"}
        value: {type: string}
        value_base64: {$ref: "#/components/schemas/Base64"}
    KeyType:
      enum: [list, hash, set, zset, stream, json]
    Element:
      type: object
      description: >-
        position and value for a list, field and value for a hash, member for a set, position, member and score for a
        sorted set, id and fields for a stream
      properties:
        position: {type: integer, minimum: 0}
        field: {type: string}
        field_base64: {$ref: "#/components/schemas/Base64"}
        member: {type: string}
        member_base64: {$ref: "#/components/schemas/Base64"}
        value: {type: string}
        value_base64: {$ref: "#/components/schemas/Base64"}
        score: {oneOf: [{type: number}, {enum: [inf, -inf]}]}
        id: {type: string}
        fields: {type: array, description: Each has a field and a value, items: {type: object}}
    Numbers:
      type: object
      required: [revision, version]
      properties:
        revision: {$ref: "#/components/schemas/Revision"}
        version: {type: integer, minimum: 1}
        ttl: {type: number, minimum: 0, description: Seconds until the key expires}
        lease: {type: integer, minimum: 1, description: The lease that the key is attached to}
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
          description: value or value_base64, unless keys_only is set; type if the key is not a string
          properties:
            type: {$ref: "#/components/schemas/KeyType"}
            value: {type: string}
            value_base64: {$ref: "#/components/schemas/Base64"}
    LeaseTime:
      type: object
      required: [lease, ttl]
      properties:
        lease: {type: integer, minimum: 1}
        ttl: {type: number, minimum: 0, description: Seconds until the lease expires}
    Lease:
      allOf:
        - $ref: "#/components/schemas/LeaseTime"
        - type: object
          required: [granted_ttl, key_count]
          properties:
            granted_ttl: {type: number, description: The TTL in seconds that each keep-alive restores}
            key_count: {type: integer, minimum: 0}
    Transaction:
      type: object
      description: Conditions, the steps to execute if all of them hold, and the steps to execute otherwise
      additionalProperties: false
      properties:
        if: {type: array, items: {$ref: "#/components/schemas/Requirement"}}
        then: {type: array, items: {$ref: "#/components/schemas/Step"}}
        else: {type: array, items: {$ref: "#/components/schemas/Step"}}
    Requirement:
      description: Compares one of exists, value, revision, create_revision, version and lease, for a key or a prefix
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
      description: Exactly one operation. If it needs only a key, a string may replace the object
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
                prev: {type: boolean, description: Return the previous value}
                replace_type: {type: boolean, description: Also replace a key of another type; not with prev}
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
      description: The key's expiry; at most one of ttl and lease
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
        in_parts: {const: true, description: There were too many keys to delete atomically}
        shards:
          type: object
          description: The deletion on each shard, by name. One that has failed also has error and code
          additionalProperties:
            type: object
            required: [outcome, deleted, revision]
            properties:
              outcome: {enum: [done, not_done, partly_done, unknown]}
              deleted: {type: integer, minimum: 0}
              revision: {$ref: "#/components/schemas/Revision"}
              in_parts: {const: true}
              error: {type: string}
              code: {type: string}
    Stored:
      allOf:
        - $ref: "#/components/schemas/Key"
        - type: object
          description: value or value_base64, unless the value exceeds 16 MiB
          required: [message, revision]
          properties:
            value: {type: string}
            value_base64: {$ref: "#/components/schemas/Base64"}
            message: {const: Key-value pair stored successfully}
            revision: {$ref: "#/components/schemas/Revision"}
            prev: {$ref: "#/components/schemas/Former"}
    Former:
      description: The previous record; null for a new key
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
        advertised_address: {type: string, description: "The binary protocol address for clients, if the node has one"}
        is_leader: {type: boolean}
        state: {enum: [Leader, Follower, Candidate, Learner, Unknown]}
        term: {type: integer, minimum: 0}
        release: {type: [string, "null"], description: Null if the node is unreachable}
        protocol_version: {type: [integer, "null"], minimum: 1, description: The newest version that the node supports}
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
    Grant:
      oneOf:
        - type: string
          description: A key of database 0, or a prefix with a trailing *. A lone * covers every database
        - type: object
          description: A key, a prefix or all keys of one database, or with * of every database
          required: [keys, db]
          additionalProperties: false
          properties:
            keys: {type: string}
            db: {oneOf: [{type: integer, minimum: 0, maximum: 254}, {type: string, enum: ["*"]}]}
        - type: object
          description: A Redis channel, or a prefix with a trailing *. Reading is subscribing, and writing is publishing
          required: [channels]
          additionalProperties: false
          properties:
            channels: {type: string}
    QuotaSize:
      description: A number of bytes, or a size such as "2GiB"; 0 removes the quota
      anyOf:
        - {type: integer, minimum: 0, maximum: 1152921504606846976}
        - {type: string, pattern: "^([0-9]{1,18}|[0-9]{1,6} ?[KMGT]iB)$"}
    Policy:
      type: string
      enum: [noeviction, volatile-ttl, volatile-lru, volatile-random, allkeys-lru, allkeys-random]
    Usage:
      type: object
      required: [live_bytes, quota_bytes, full]
      properties:
        live_bytes: {type: integer, minimum: 0}
        quota_bytes: {type: [integer, "null"], minimum: 1}
        full: {type: boolean, description: Whether writes that add data are refused at this quota}
    Quotas:
      type: object
      required: [cluster, databases]
      properties:
        cluster: {$ref: "#/components/schemas/Usage"}
        databases:
          type: object
          description: The databases that have data, a setting or evictions, by number
          additionalProperties:
            allOf:
              - $ref: "#/components/schemas/Usage"
              - type: object
                required: [policy, evicted_keys]
                properties:
                  policy: {$ref: "#/components/schemas/Policy"}
                  evicted_keys: {type: integer, minimum: 0, description: Since this node started}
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
        databases:
          type: object
          description: Key counts of the nonempty databases. /health omits this if clients must authenticate
          additionalProperties: {type: integer, minimum: 1}
        database_limit: {type: integer, minimum: 1, description: The setting limits.databases}
        log_bytes: {type: integer, minimum: 0}
        clock_skew_ms: {type: integer, description: How far this node's clock is ahead of the cluster's time.}
        engine: {enum: [lmdb, postgres]}
        refuses_writes: {type: boolean, description: Whether a full disk or quota or a fault makes writes fail}
        certificate_days_left: {type: number, description: "With TLS: days until the earliest certificate expiry"}
        problems: {type: array, items: {type: string}}
        one_way_links:
          type: array
          description: The peers from which this node receives, but to which it cannot send
          items: {$ref: "#/components/schemas/NodeId"}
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
        space: {$ref: "#/components/schemas/Quotas"}
        problems: {type: array, items: {type: object, required: [text, remedy]}}
        shards:
          type: array
          description: Empty unless the cluster is sharded
          items: {type: object, required: [name, slots, epoch, nodes, state, leader]}
        sites:
          type: array
          description: Empty unless the cluster has sites
          items: {type: object, required: [name, state, members, reachable, lag_s]}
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
              lag:
                type: [integer, "null"]
                minimum: 0
                description: Committed entries that it has not acknowledged; for the leader, not applied
              load:
                type: [object, "null"]
                description: >-
                  Counters from the start of its process to counted_at_ms. reads and writes have the timed requests in
                  each latency bucket, read_count and write_count all requests, and failed the server-side errors
              disk: {type: [object, "null"], required: [bytes, free_bytes]}
              round_trips_ms: {type: object, additionalProperties: {type: number}}
        leaderships:
          type: array
          description: The last 100 leader changes that this node has seen; leader is null while there was none
          items:
            type: object
            required: [at_ms, leader, term]
            properties:
              at_ms: {$ref: "#/components/schemas/Moment"}
              leader: {type: [string, "null"]}
              term: {type: integer, minimum: 0}
              reason: {type: [string, "null"]}
        bounds_ms:
          type: array
          description: The upper bounds of the latency buckets; the last bucket is unbounded
          items: {type: number}
        store_bytes: {type: integer, minimum: 0}
        disk_bytes: {type: integer, minimum: 0}
        disk_free_bytes: {type: integer, minimum: 0}
        proposals_pending: {type: integer, minimum: 0}
        connections: {type: object, additionalProperties: {type: integer}}
    Moment:
      type: integer
      description: Unix time in milliseconds, on the responding node's clock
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
              db: {type: integer, minimum: 1, description: Omitted for database 0.}
              key: {type: string}
              key_base64: {$ref: "#/components/schemas/Base64"}
              value_bytes: {type: integer, minimum: 0}
              if_revision: {$ref: "#/components/schemas/Revision"}
