"""Pictures of checked histories, as HTML with inline SVG and no script.

They use the surrounding text color and translucent fills, so they fit any page, light or dark.
"""
