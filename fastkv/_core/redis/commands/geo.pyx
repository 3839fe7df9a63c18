"""Geospatial commands. An index is a sorted set whose scores are geohashes; `geohash.pxd` has the geometry."""

cimport cython
from libc.math cimport INFINITY, llrint
from libc.stdint cimport int64_t, uint8_t

from fastkv._core.codes cimport KeyType
from fastkv._core.decimal cimport write_decimal
from fastkv._core.internal_key cimport Key
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.collections.collection cimport (
    Collection, SCORE_BYTES, create_collection, decode_score, encode_score, open_collection, store_score,
)
from fastkv._core.redis.collections.member_index cimport seek_member
from fastkv._core.redis.collections.tree cimport Tree, TreeCursor, visit_range
from fastkv._core.redis.declarations.command_table cimport CommandGroup
from fastkv._core.redis.commands.geohash cimport (
    Area, Point, distance_between, distance_within, is_valid, point_at, score_of, score_ranges, standard_geohash,
)
from fastkv._core.redis.commands.sorted_sets cimport append_entry, save_result, zadd
from fastkv._core.redis.context cimport Context, WRITES, WRITE_ONLY
from fastkv._core.redis.helpers.arguments cimport format_integer, format_long_double, to_double, to_integer
from fastkv._core.redis.helpers.sorting cimport Rows, new_rows
from fastkv._core.redis.encoding.slices cimport borrow, is_option, nothing, skip
from fastkv._core.state.changes.key_events cimport EVENT_GEORADIUSSTORE, EVENT_GEOSEARCHSTORE

from fastkv._core.redis.declarations.command_spec import Spec
from fastkv._core.redis.errors import SYNTAX, ReplyError
from fastkv._core.redis.declarations.key_specs import ONE_KEY, TWO_KEYS, RadiusKeys

cdef enum:
    WORK_PER_POINT = 2
    MIN_SURPLUS_ROWS = 1024         # that a search for the nearest members collects before it discards the others

# The options that a search accepts besides the common ones.
cdef enum Dialect:
    RADIUS_READ
    RADIUS_STORE                    # STORE key, STOREDIST key
    SEARCH_READ                     # FROM… and BY…
    SEARCH_STORE                    # those, and STOREDIST

# Its value is the factor by which a distance becomes a sort key.
cdef enum Order:
    DESCENDING = -1
    UNSORTED = 0
    ASCENDING = 1

cdef enum Origin:
    NO_ORIGIN, MEMBER, COORDINATES

cdef enum Shape:
    NO_SHAPE, CIRCLE, BOX

cdef dict METERS_PER_UNIT = {b"m": 1, b"km": 1000, b"ft": 0.3048, b"mi": 1609.34}


# -- arguments and replies ---------------------------------------------------------------------------------------------

cdef Point to_point(Arguments arguments, Py_ssize_t at) except *:
    cdef Point point = Point(to_double(arguments.at(at)), to_double(arguments.at(at + 1)))
    if not is_valid(point):
        raise ReplyError(b"ERR invalid longitude,latitude pair %f,%f" % (point.longitude, point.latitude))
    return point


cdef double to_unit(bytes text) except -1:
    if len(text) > 2 or text.lower() not in METERS_PER_UNIT:
        raise ReplyError(b"ERR unsupported unit provided. please use M, KM, FT, MI")
    return METERS_PER_UNIT[text.lower()]


cdef bint find_point(Collection index, bytes member, Point* point) except -1:
    """Look up a member, and return whether it exists. `index` may be None."""
    cdef double score = 0
    if index is None or not seek_member(index, borrow(member), &score).found:
        return False
    point[0] = point_at(score)
    return True


cdef int write_distance(Context c, double distance) except -1:
    cdef uint8_t[48] text
    cdef int64_t rounded = llrint(distance * 10_000)
    cdef Py_ssize_t point = write_decimal(rounded // 10_000, text)
    write_decimal(10_000 + rounded % 10_000, text + point)      # the point replaces the leading 1
    text[point] = b"."
    return c.reply.string(Key(&text[0], point + 5))


cdef int write_point(Context c, Point point) except -1:
    cdef bytes text
    c.reply.array(2)
    for text in (format_long_double(point.longitude), format_long_double(point.latitude)):
        if c.reply.protocol == 2:
            c.reply.bulk(text)
        else:       # a double, but with more digits than `Reply.number` writes
            text = b",%b\r\n" % text
            c.reply.put(text, len(text))
    return 0


# -- single members ----------------------------------------------------------------------------------------------------

cdef int geoadd(Context c, Arguments arguments) except -1:
    cdef Arguments scored = Arguments()
    cdef Py_ssize_t first = 2, i
    cdef set options = set()
    while first < arguments.count and arguments[first].lower() in (b"nx", b"xx", b"ch"):
        c.workspace.spend(1)
        options.add(arguments[first].lower())
        first += 1
    if (arguments.count - first) % 3 or options >= {b"nx", b"xx"}:
        raise ReplyError(SYNTAX)
    for i in range(first):
        scored.add(arguments.at(i))
    for i in range(first, arguments.count, 3):
        c.workspace.spend(WORK_PER_POINT)
        scored.add_owned(format_integer(score_of(to_point(arguments, i))))
        scored.add(arguments.at(i + 2))
    return zadd(c, scored)


cdef int geopos(Context c, Arguments arguments) except -1:
    cdef Collection index = open_collection(c, arguments.at(1), KeyType.TYPE_SORTED_SET)
    cdef Point point
    cdef Py_ssize_t i
    c.reply.array(arguments.count - 2)
    for i in range(2, arguments.count):
        c.workspace.spend(WORK_PER_POINT)
        if find_point(index, arguments[i], &point):
            write_point(c, point)
        else:
            c.reply.null_array()
    return 0


cdef int geohash(Context c, Arguments arguments) except -1:
    cdef Collection index = open_collection(c, arguments.at(1), KeyType.TYPE_SORTED_SET)
    cdef Point point
    cdef Py_ssize_t i
    c.reply.array(arguments.count - 2)
    for i in range(2, arguments.count):
        c.workspace.spend(WORK_PER_POINT)
        c.reply.bulk(standard_geohash(point) if find_point(index, arguments[i], &point) else None)
    return 0


cdef int geodist(Context c, Arguments arguments) except -1:
    cdef Point first, second
    if arguments.count > 5:
        raise ReplyError(SYNTAX)
    cdef double unit = to_unit(arguments[4]) if arguments.count == 5 else 1
    cdef Collection index = open_collection(c, arguments.at(1), KeyType.TYPE_SORTED_SET)
    if not find_point(index, arguments[2], &first) or not find_point(index, arguments[3], &second):
        return c.reply.null()
    return write_distance(c, distance_between(first, second) / unit)


# -- searches ----------------------------------------------------------------------------------------------------------

@cython.final
cdef class Search:
    """A parsed search. The `read` methods take the position of their first argument, and return how many they used."""

    cdef Arguments arguments
    cdef Dialect dialect
    cdef Collection index           # None if the key is missing
    cdef Origin origin
    cdef Shape shape
    cdef Area area
    cdef double unit                # in meters
    cdef Order order
    cdef int64_t count              # 0 if unlimited
    cdef bint takes_any
    cdef bint with_distance
    cdef bint with_hash
    cdef bint with_point
    cdef Key destination            # it has no address unless the result is stored
    cdef bint stores_distance

    cdef int read_coordinates(self, Py_ssize_t at) except -1:
        self.origin, self.area.center = COORDINATES, to_point(self.arguments, at)
        return 2

    cdef int read_member(self, Py_ssize_t at) except -1:
        self.origin = MEMBER
        if self.index is not None and not find_point(self.index, self.arguments[at], &self.area.center):
            raise ReplyError(b"ERR could not decode requested zset member")
        return 1

    cdef int read_circle(self, Py_ssize_t at) except -1:
        cdef double radius = to_double(self.arguments.at(at), b"ERR need numeric radius")
        if radius < 0:
            raise ReplyError(b"ERR radius cannot be negative")
        self.shape, self.unit = CIRCLE, to_unit(self.arguments[at + 1])
        self.area.is_box, self.area.half_width = False, radius * self.unit
        self.area.half_height = self.area.half_width
        return 2

    cdef int read_box(self, Py_ssize_t at) except -1:
        cdef double width = to_double(self.arguments.at(at), b"ERR need numeric width")
        cdef double height = to_double(self.arguments.at(at + 1), b"ERR need numeric height")
        if width < 0 or height < 0:
            raise ReplyError(b"ERR height or width cannot be negative")
        self.shape, self.unit = BOX, to_unit(self.arguments[at + 2])
        self.area.is_box = True
        self.area.half_width, self.area.half_height = width * self.unit / 2, height * self.unit / 2
        return 3

    cdef int read_area_option(self, Py_ssize_t at) except -1:
        cdef Key option = self.arguments.at(at)
        cdef Py_ssize_t following = self.arguments.count - at - 1
        if is_option(option, "frommember") and following >= 1 and self.origin != COORDINATES:
            return 1 + self.read_member(at + 1)
        if is_option(option, "fromlonlat") and following >= 2 and self.origin != MEMBER:
            return 1 + self.read_coordinates(at + 1)
        if is_option(option, "byradius") and following >= 2 and self.shape != BOX:
            return 1 + self.read_circle(at + 1)
        if is_option(option, "bybox") and following >= 3 and self.shape != CIRCLE:
            return 1 + self.read_box(at + 1)
        raise ReplyError(SYNTAX)

    cdef int read_option(self, Py_ssize_t at) except -1:
        cdef Key option = self.arguments.at(at)
        cdef bint has_value = at + 1 < self.arguments.count, is_storedist = is_option(option, "storedist")
        if is_option(option, "withdist"):
            self.with_distance = True
        elif is_option(option, "withhash"):
            self.with_hash = True
        elif is_option(option, "withcoord"):
            self.with_point = True
        elif is_option(option, "any"):
            self.takes_any = True
        elif is_option(option, "asc") or is_option(option, "desc"):
            self.order = ASCENDING if option.nbytes == 3 else DESCENDING
        elif is_option(option, "count") and has_value:
            self.count = to_integer(self.arguments.at(at + 1))
            if self.count <= 0:
                raise ReplyError(b"ERR COUNT must be > 0")
            return 2
        elif self.dialect == RADIUS_STORE and has_value and (is_storedist or is_option(option, "store")):
            self.destination, self.stores_distance = self.arguments.at(at + 1), is_storedist
            return 2
        elif self.dialect == SEARCH_STORE and is_storedist:
            self.stores_distance = True
        elif self.dialect in (SEARCH_READ, SEARCH_STORE):
            return self.read_area_option(at)
        else:
            raise ReplyError(SYNTAX)
        return 1

    cdef int check_options(self) except -1:
        if self.destination.at != NULL and (self.with_distance or self.with_hash or self.with_point):
            raise ReplyError(
                b"ERR %b is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
                % (b"GEOSEARCHSTORE" if self.dialect == SEARCH_STORE else b"STORE option in GEORADIUS"))
        if self.origin == NO_ORIGIN:
            raise ReplyError(b"ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for " + self.arguments[0])
        if self.shape == NO_SHAPE:
            raise ReplyError(b"ERR exactly one of BYRADIUS and BYBOX can be specified for " + self.arguments[0])
        if self.takes_any and not self.count:
            raise ReplyError(b"ERR the ANY argument requires COUNT argument")
        return 0


cdef Search begin_search(Context c, Arguments arguments, Dialect dialect):
    cdef Search search = Search.__new__(Search)
    search.arguments, search.dialect = arguments, dialect
    search.destination = arguments.at(1) if dialect == SEARCH_STORE else nothing()
    search.index = open_collection(c, arguments.at(1 + (dialect == SEARCH_STORE)), KeyType.TYPE_SORTED_SET)
    return search


cdef Rows best_rows(Search search, Rows rows):
    if search.order != UNSORTED:
        rows.sort()
    return rows.first(search.count) if 0 < search.count < rows.count else rows


cdef inline double next_score(TreeCursor entries) except? -1:
    return decode_score(entries.key().at) if entries.advance() else INFINITY


cdef Rows find_rows(Context c, Search search):
    """Return the result as rows of a sort key and an entry, whose numbers are the distances in meters."""
    cdef Rows rows = new_rows(c.workspace)
    cdef uint8_t[SCORE_BYTES] sort_key
    cdef TreeCursor entries = None
    cdef double distance, low, high, score = -INFINITY
    cdef Tree tree
    for low, high in () if search.index is None else score_ranges(&search.area):
        if score < low:         # most ranges of a small area are empty or adjacent, and need no search
            tree = search.index.items
            entries = visit_range(tree, tree.lower_bound(encode_score(low)), tree.count)
            score = next_score(entries)
        while score < high:
            c.workspace.spend(WORK_PER_POINT)
            distance = distance_within(&search.area, point_at(score))
            if distance >= 0:
                rows.add(store_score(sort_key, distance * <int>search.order), entries.key(), distance)
            if search.takes_any and rows.count == search.count:
                return best_rows(search, rows)
            if search.count and (rows.count - MIN_SURPLUS_ROWS) // 2 > search.count:
                rows = best_rows(search, rows)
            score = next_score(entries)
    return best_rows(search, rows)


cdef int write_rows(Context c, Search search, Rows rows) except -1:
    cdef int details = search.with_distance + search.with_hash + search.with_point
    cdef Py_ssize_t i
    cdef Key entry
    c.reply.array(rows.count)
    for i in range(rows.count):
        c.workspace.spend(WORK_PER_POINT * (1 + details))
        entry = skip(rows.text(i), SCORE_BYTES)
        if details:
            c.reply.array(1 + details)
        c.reply.string(skip(entry, SCORE_BYTES))
        if search.with_distance:
            write_distance(c, rows.row(i).number / search.unit)
        if search.with_hash:
            c.reply.integer(<int64_t>decode_score(entry.at))
        if search.with_point:
            write_point(c, point_at(decode_score(entry.at)))
    return 0


cdef int store_rows(Context c, Search search, Rows rows) except -1:
    cdef Collection result = create_collection(c, search.destination, KeyType.TYPE_SORTED_SET)
    cdef Rows entries = new_rows(c.workspace)
    cdef uint8_t[SCORE_BYTES] encoded
    cdef Py_ssize_t i
    cdef double score
    cdef Key entry
    for i in range(rows.count):
        entry = skip(rows.text(i), SCORE_BYTES)
        score = rows.row(i).number / search.unit if search.stores_distance else decode_score(entry.at)
        entries.add(store_score(encoded, score), skip(entry, SCORE_BYTES), 0)
    entries.sort()
    for i in range(entries.count):
        append_entry(result, entries.text(i))
    return save_result(c, result, EVENT_GEOSEARCHSTORE if search.dialect == SEARCH_STORE else EVENT_GEORADIUSSTORE)


cdef int finish_search(Context c, Search search, Py_ssize_t at) except -1:
    """Read the options from position `at` on, search, and reply."""
    while at < search.arguments.count:
        c.workspace.spend(1)
        at += search.read_option(at)
    search.check_options()
    if search.count and search.order == UNSORTED and not search.takes_any:
        search.order = ASCENDING
    cdef Rows rows = find_rows(c, search)
    return write_rows(c, search, rows) if search.destination.at == NULL else store_rows(c, search, rows)


cdef int search_around_point(Context c, Arguments arguments, Dialect dialect) except -1:
    cdef Search search = begin_search(c, arguments, dialect)
    search.read_coordinates(2)
    search.read_circle(4)
    return finish_search(c, search, 6)


cdef int search_around_member(Context c, Arguments arguments, Dialect dialect) except -1:
    cdef Search search = begin_search(c, arguments, dialect)
    search.read_member(2)
    if search.index is None:        # Redis then ignores the radius
        search.shape = CIRCLE
    else:
        search.read_circle(3)
    return finish_search(c, search, 5)


cdef int georadius(Context c, Arguments arguments) except -1:
    return search_around_point(c, arguments, RADIUS_STORE)


cdef int georadius_ro(Context c, Arguments arguments) except -1:
    return search_around_point(c, arguments, RADIUS_READ)


cdef int georadiusbymember(Context c, Arguments arguments) except -1:
    return search_around_member(c, arguments, RADIUS_STORE)


cdef int georadiusbymember_ro(Context c, Arguments arguments) except -1:
    return search_around_member(c, arguments, RADIUS_READ)


cdef int geosearch(Context c, Arguments arguments) except -1:
    return finish_search(c, begin_search(c, arguments, SEARCH_READ), 2)


cdef int geosearchstore(Context c, Arguments arguments) except -1:
    return finish_search(c, begin_search(c, arguments, SEARCH_STORE), 3)


cdef str AREA = "FROMMEMBER member|FROMLONLAT longitude latitude BYRADIUS radius unit|BYBOX width height unit"
cdef str SELECTION = "[ASC|DESC] [COUNT count [ANY]]"
cdef str OPTIONS = f"{SELECTION} [WITHCOORD] [WITHDIST] [WITHHASH]"

cdef CommandGroup commands = CommandGroup("geo")
commands.add(
    geoadd, -5, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW update", flags="denyoom"),
    "GEOADD key [NX|XX] [CH] longitude latitude member ….")
commands.add(geopos, -2, 0, Spec(ONE_KEY, "RO access", flags=""), "GEOPOS key [member …].")
commands.add(geohash, -2, 0, Spec(ONE_KEY, "RO access", flags=""), "GEOHASH key [member …].")
commands.add(geodist, -4, 0, Spec(ONE_KEY, "RO access", flags=""), "GEODIST key member member [M|KM|FT|MI].")
commands.add(geosearch, -7, 0, Spec(ONE_KEY, "RO access", flags=""), f"GEOSEARCH key {AREA} {OPTIONS}.")
commands.add(
    geosearchstore, -8, WRITES, Spec(TWO_KEYS, "OW update", "RO access", flags="denyoom"),
    f"GEOSEARCHSTORE destination key {AREA} {SELECTION} [STOREDIST].")
commands.add(
    georadius, -6, WRITES, Spec(RadiusKeys(1, 1, 1, options_at=6), "RO access", "OW update", flags="denyoom"),
    f"GEORADIUS key longitude latitude radius unit {OPTIONS} [STORE key|STOREDIST key].")
commands.add(
    georadius_ro, -6, 0, Spec(ONE_KEY, "RO access", flags=""),
    f"GEORADIUS_RO key longitude latitude radius unit {OPTIONS}.")
commands.add(
    georadiusbymember, -5, WRITES, Spec(RadiusKeys(1, 1, 1, options_at=5), "RO access", "OW update", flags="denyoom"),
    f"GEORADIUSBYMEMBER key member radius unit {OPTIONS} [STORE key|STOREDIST key].")
commands.add(
    georadiusbymember_ro, -5, 0, Spec(ONE_KEY, "RO access", flags=""),
    f"GEORADIUSBYMEMBER_RO key member radius unit {OPTIONS}.")
