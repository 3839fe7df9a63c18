# Positions on a sphere, and their scores in a geospatial index. Header only.
#
# The map is a grid of 2^26 × 2^26 cells. A score interleaves the bits of a cell's column and row, so each aligned
# square of cells is one range of scores. The grid and the Earth's radius are those of Redis, as are the replies.

from libc.math cimport M_PI, asin, cos, fabs, floor, ldexp, sin, sqrt
from libc.stdint cimport int64_t, uint64_t

cdef extern from *:
    const double MAX_LATITUDE "85.05112878"     # the limit of the Web Mercator projection
    const double EARTH_RADIUS_M "6372797.560856"

cdef enum:
    GRID_BITS = 26
    GRID_CELLS = 1 << GRID_BITS
    MAX_SQUARES = 16                # that cover an area; more would save little, and each costs two searches

cdef struct Point:
    double longitude
    double latitude

cdef struct Area:
    Point center
    bint is_box                     # otherwise a circle, for which both of the following are the radius
    double half_width               # in meters
    double half_height


cdef inline bint is_valid(Point point) noexcept:
    return fabs(point.longitude) <= 180 and fabs(point.latitude) <= MAX_LATITUDE


# -- scores ------------------------------------------------------------------------------------------------------------

cdef inline int64_t cell_of(double degrees, double limit) noexcept:
    """Return the column or row of a coordinate in [-limit, limit]. That of `limit` itself is just outside the grid."""
    return <int64_t>floor(ldexp((degrees + limit) / (2 * limit), GRID_BITS))


cdef inline double middle_of(uint64_t cell, double limit) noexcept:
    cdef double low = <double>cell / <double>GRID_CELLS * (2 * limit) - limit
    cdef double high = <double>(cell + 1) / <double>GRID_CELLS * (2 * limit) - limit
    return min((low + high) / 2, limit)


cdef inline uint64_t spread_bits(uint64_t bits) noexcept:
    """Move the low 32 bits to the even positions, by splitting ever shorter groups."""
    bits = (bits | bits << 16) & 0x0000FFFF0000FFFFULL
    bits = (bits | bits << 8) & 0x00FF00FF00FF00FFULL
    bits = (bits | bits << 4) & 0x0F0F0F0F0F0F0F0FULL
    bits = (bits | bits << 2) & 0x3333333333333333ULL
    return (bits | bits << 1) & 0x5555555555555555ULL


cdef inline uint64_t even_bits(uint64_t bits) noexcept:
    """Undo `spread_bits`, and ignore the bits at odd positions."""
    bits &= 0x5555555555555555ULL
    bits = (bits | bits >> 1) & 0x3333333333333333ULL
    bits = (bits | bits >> 2) & 0x0F0F0F0F0F0F0F0FULL
    bits = (bits | bits >> 4) & 0x00FF00FF00FF00FFULL
    bits = (bits | bits >> 8) & 0x0000FFFF0000FFFFULL
    return (bits | bits >> 16) & 0xFFFFFFFFULL


cdef inline uint64_t interleave(uint64_t column, uint64_t row) noexcept:
    return spread_bits(column) << 1 | spread_bits(row)


cdef inline uint64_t score_of(Point point) noexcept:
    return interleave(cell_of(point.longitude, 180), cell_of(point.latitude, MAX_LATITUDE))


cdef inline Point point_at(double score) noexcept:
    """Return the middle of a cell. ZADD can store any score, which must give some valid point."""
    cdef uint64_t bits = <uint64_t><int64_t>score if fabs(score) < ldexp(1, 63) else 0
    return Point(middle_of(even_bits(bits >> 1), 180), middle_of(even_bits(bits), MAX_LATITUDE))


cdef inline bytes standard_geohash(Point point):
    """Return a point's usual geohash, whose grid reaches the poles. Redis pads its ten characters with a zero."""
    cdef uint64_t bits = interleave(cell_of(point.longitude, 180), cell_of(point.latitude, 90))
    cdef const char* digits = "0123456789bcdefghjkmnpqrstuvwxyz"
    cdef char[10] text
    cdef int i
    for i in range(10):
        text[i] = digits[bits >> (2 * GRID_BITS - 5 * (i + 1)) & 31]
    return text[:10] + b"0"


# -- distances ---------------------------------------------------------------------------------------------------------

cdef inline double radians(double degrees) noexcept:
    return degrees * (M_PI / 180)


cdef inline double distance_between(Point first, Point second) noexcept:
    """Return the great-circle distance in meters, by the haversine formula."""
    cdef double start = radians(first.latitude), end = radians(second.latitude), north = sin((end - start) / 2)
    cdef double east = sin((radians(second.longitude) - radians(first.longitude)) / 2)
    if east == 0:
        return EARTH_RADIUS_M * fabs(end - start)
    return 2 * EARTH_RADIUS_M * asin(min(sqrt(north * north + cos(start) * cos(end) * east * east), 1))


cdef inline double distance_within(const Area* area, Point point) noexcept:
    """Return a point's distance from the center, or -1 if it is outside. A box's width is measured at the point."""
    cdef Point corner = Point(area.center.longitude, point.latitude)
    cdef double distance
    if distance_between(corner, area.center) > area.half_height:
        return -1
    if area.is_box and distance_between(point, corner) > area.half_width:
        return -1
    distance = distance_between(area.center, point)
    return distance if area.is_box or distance <= area.half_width else -1


# -- covering an area --------------------------------------------------------------------------------------------------

cdef inline double longitude_reach(const Area* area, double latitude_reach) noexcept:
    """Return by how many degrees the longitude of a point in the area can differ from that of its center."""
    cdef double angle = area.half_width / EARTH_RADIUS_M, sine
    cdef double highest = fabs(area.center.latitude) + latitude_reach
    if area.is_box:     # it spans the most degrees on the edge that is nearest to a pole
        sine = sin(min(angle, M_PI) / 2) / cos(radians(min(highest, MAX_LATITUDE)))
        return 180 if sine >= 1 else 2 * asin(sine) / radians(1)
    if highest >= 90:   # it contains a pole
        return 180
    return asin(min(sin(angle) / cos(radians(area.center.latitude)), 1)) / radians(1)


cdef inline list score_ranges(const Area* area):
    """Return disjoint ranges [low, high) of scores, in ascending order, that contain all points of an area."""
    cdef double north = min(area.half_height / EARTH_RADIUS_M, M_PI) / radians(1), east = longitude_reach(area, north)
    # One more cell on each side allows for rounding. Columns wrap around at 180°.
    cdef int64_t left = cell_of(area.center.longitude - east, 180) - 1 + GRID_CELLS
    cdef int64_t right = cell_of(area.center.longitude + east, 180) + 1 + GRID_CELLS
    cdef int64_t bottom = max(cell_of(area.center.latitude - north, MAX_LATITUDE) - 1, 0)
    cdef int64_t top = min(cell_of(area.center.latitude + north, MAX_LATITUDE) + 1, GRID_CELLS - 1)
    cdef int64_t column, row
    cdef uint64_t low
    cdef int shift = 0
    while (right - left + 1) * (top - bottom + 1) > MAX_SQUARES:
        left, right, bottom, top, shift = left >> 1, right >> 1, bottom >> 1, top >> 1, shift + 1
    cdef set ranges = {(1ULL << 2 * GRID_BITS, 1ULL << (2 * GRID_BITS + 2))}      # the points just outside the grid
    for column in range(left, right + 1):
        for row in range(bottom, top + 1):
            low = interleave((column << shift) % GRID_CELLS, row << shift)
            ranges.add((low, low + (1ULL << 2 * shift)))
    return sorted(ranges)
