/** `npm run build-releases` builds each released version, unless it is cached. */
import { buildReleased, releasedVersions } from "./released.mjs";

for (const version of releasedVersions) console.log(`${version}: ${buildReleased(version)}`);
